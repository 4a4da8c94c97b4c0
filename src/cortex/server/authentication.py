"""From the headers of a request to the caller it comes from."""

import secrets
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from urllib.parse import unquote

from cortex.app import App, actor_name
from cortex.errors import Invalid, Unauthenticated
from cortex.ops.context import Caller, Context
from cortex.ops.node.api_key_cache import ApiKeyAccess, ApiKeyCache
from cortex.ops.permissions import EVERYTHING
from cortex.server.headers import AGENT, FOLDER, FOR_MODEL, PROJECT
from cortex.settings import project_detection

CALLERS_MAX = 1_000

Headers = Mapping[str, str]

# Whoever owns the file, and comes with what only the owner can read.
_OWNER = ApiKeyAccess("owner", EVERYTHING, None)


class Authenticator:
    """Lets requests in by their API key.

    `own_secret` lets the owner of the file in for as long as this process runs; it is told by `node_file` alone.
    """

    def __init__(self, app: App) -> None:
        self.own_secret = secrets.token_urlsafe(32)
        self._app = app
        self._keys = ApiKeyCache(app.context.database, app.context.now)
        # By what a key and two headers say: the same few callers come again and again.
        self._contexts = lru_cache(CALLERS_MAX)(self._made)
        self._own_project = app.context.caller.project

    def admit(self, headers: Headers, *, allow_stale: bool = False) -> ApiKeyAccess:
        """Who the key in `Authorization: Bearer` stands for. Raises Unauthenticated, RateLimited."""
        secret = _secret(headers)
        return _OWNER if self._is_own(secret) else self._keys.admit(secret, allow_stale=allow_stale)

    def known(self, headers: Headers) -> ApiKeyAccess | None:
        """Return the key's current caller, or None if the key is no longer valid. The rate limit is not charged.

        Raises Unauthenticated if the request has no key, and Unavailable if the key cannot be checked.
        """
        secret = _secret(headers)
        return _OWNER if self._is_own(secret) else self._keys.known(secret)

    def readmit(self, hashed: bytes) -> ApiKeyAccess:
        """Who the key with this digest stands for: that of a session. Raises Unauthenticated, RateLimited."""
        return self._keys.readmit(hashed)

    async def close(self) -> None:
        """Finish what is written down of keys in use."""
        await self._keys.settle()

    def context(self, admitted: ApiKeyAccess, headers: Headers, face: str) -> Context:
        """What the operations of this caller may use. Raises Invalid, Forbidden for headers that do not fit."""
        if (project := self._app.current_context().caller.project) != self._own_project:
            self._own_project = project
            self._contexts.cache_clear()
        context = self._contexts(admitted, headers.get(AGENT, ""), headers.get(PROJECT, ""), face)
        if FOR_MODEL in headers:
            context = replace(context, caller=replace(context.caller, for_model=True))
        if admitted is _OWNER and face == "rest" and FOLDER in headers:
            # A command beside the node: anchors are about the worktree that it runs in.
            folder = Path(unquote(headers[FOLDER], errors="surrogateescape"))
            if folder.is_absolute() and str(folder).isprintable():
                return replace(context, caller=replace(context.caller, folder=folder))
        return context

    def caller(self, admitted: ApiKeyAccess, headers: Headers, face: str) -> Caller:
        """The caller that a key and the headers beside it make. Raises Invalid, Forbidden for what does not fit."""
        return self.context(admitted, headers, face).caller

    def _is_own(self, secret: str) -> bool:
        return secrets.compare_digest(secret.encode(), self.own_secret.encode())

    def _made(self, admitted: ApiKeyAccess, agent: str, project: str, face: str) -> Context:
        return replace(self._app.context, caller=self._caller(admitted, unquote(agent), unquote(project), face))

    def _caller(self, admitted: ApiKeyAccess, named: str, project: str, face: str) -> Caller:
        grant = admitted.grant
        if named and actor_name(named) != named:
            raise Invalid(
                f"{named[:60]!r} is not a name of an agent", "give letters, digits, dots, dashes, '_' and '@'"
            )
        own = self._app.context.caller.actor if admitted is _OWNER else actor_name(admitted.name)
        grant.check_agent(named or grant.agent or own)
        return Caller(
            actor=grant.agent or named or own,
            face=face,
            project=self._project(admitted, project),
            claimed=grant.agent is None and admitted is not _OWNER,
            # A command beside the node: as on the file, its search first embeds what is pending. Hooks come as the
            # owner too, but name no agent and must not wait for that.
            alone=admitted is _OWNER and face == "rest" and bool(named),
            grant=grant,
        )

    def _project(self, admitted: ApiKeyAccess, given: str) -> str:
        """The project of requests that name none: the client's, else the only one of the key, else the node's own."""
        if given:
            return project_detection.check_name(given)
        patterns = admitted.grant.reach.patterns
        if patterns is not None and len(patterns) == 1 and "*" not in patterns[0]:
            return patterns[0]
        return self._own_project


def _secret(headers: Headers) -> str:
    kind, _, secret = headers.get("authorization", "").partition(" ")
    if kind.lower() != "bearer" or not secret.strip():
        raise Unauthenticated(
            "there is no API key", "send `Authorization: Bearer ctx_…`; `cortex key create --name N` makes a key"
        )
    return secret.strip()
