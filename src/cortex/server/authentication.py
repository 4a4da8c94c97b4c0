"""Authentication of requests, and construction of the caller from their headers."""

import secrets
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import lru_cache, partial
from urllib.parse import unquote

from cortex.app import App, sanitize_actor_name
from cortex.dispatch.confinement import confine
from cortex.errors import Invalid, Unauthenticated
from cortex.memory.projects import private_record
from cortex.ops.agent_names import qualify_agent
from cortex.ops.context import Caller, Context
from cortex.ops.permissions import EVERYTHING
from cortex.server.overload import OverloadGuard
from cortex.server.request_info import AGENT, FOR_MODEL, SUBFOLDER, read_project
from cortex.sessions.activity.client_names import KNOWN_CLIENTS, is_client_agent
from cortex.settings import project_detection
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess, ApiKeyCache
from cortex.trust.ops.people.api_keys import hash_secret

CALLERS_MAX = 1_000

Headers = Mapping[str, str]

# The default project of API keys if the server runs in the home folder, whose project is private.
SHARED_DEFAULT_PROJECT = "default"

# The database's owner, authenticated by a secret that only the owner can read.
_OWNER = ApiKeyAccess("owner", EVERYTHING, None)


def create_owner_secret() -> str:
    return secrets.token_urlsafe(32)


class Authenticator:
    """Authentication by API key.

    `own_secret` authenticates the database's owner while the server runs. It is published only through `node_file`.
    """

    def __init__(self, app: App, own_secret: str | None = None) -> None:
        self.own_secret = own_secret or create_owner_secret()
        # All interfaces share the guard, as they share the rate limits.
        self.overload = OverloadGuard(app.context.database, self.is_owner)
        self._app = app
        self._keys = ApiKeyCache(app.context.database, app.context.now, app.context.settings.serve_public_url)
        # Contexts are cached by API key and headers, because the same few callers send most requests.
        self._contexts = lru_cache(CALLERS_MAX)(self._create_context)
        self._own_project = app.context.caller.project

    def admit(self, headers: Headers, *, allow_stale: bool = False) -> ApiKeyAccess:
        """Authenticate the API key in `Authorization: Bearer`. Raises Unauthenticated or RateLimited."""
        secret = read_bearer_token(headers)
        return _OWNER if self._is_owner_secret(secret) else self._keys.admit(secret, allow_stale=allow_stale)

    def recheck(self, headers: Headers) -> ApiKeyAccess | None:
        """Return the key's current caller, or None if the key is no longer valid. The rate limit is not charged.

        Raises Unauthenticated if the request has no key, and Unavailable if the key cannot be checked.
        """
        secret = read_bearer_token(headers)
        return _OWNER if self._is_owner_secret(secret) else self._keys.find_access(secret)

    def has_open_grant(self, headers: Headers) -> bool:
        return self._keys.is_open_grant(read_bearer_token(headers))

    def make_unchanged_check(self, admitted: ApiKeyAccess, headers: Headers) -> Callable[[], bool]:
        """Return a function that checks whether the request's API key still has exactly the `admitted` access."""
        return partial(self._keys.is_unchanged, hash_secret(read_bearer_token(headers)), admitted)

    def readmit(self, hashed: bytes) -> ApiKeyAccess:
        """Authenticate a dashboard session by its API key's digest. Raises Unauthenticated or RateLimited."""
        return self._keys.readmit(hashed)

    async def close(self) -> None:
        await self._keys.flush_usage()

    def build_context(self, admitted: ApiKeyAccess, headers: Headers, face: str) -> Context:
        """Build the operation context for this caller. Raises Invalid or Forbidden for unacceptable headers."""
        if (project := self._app.current_context().caller.project) != self._own_project:
            self._own_project = project
            self._contexts.cache_clear()
        context = self._contexts(admitted, headers.get(AGENT, ""), read_project(headers), face)
        if FOR_MODEL in headers:
            context = replace(context, caller=replace(context.caller, for_model=True))
        if SUBFOLDER in headers:
            context = replace(context, caller=replace(context.caller, subfolder=unquote(headers[SUBFOLDER])))
        return context

    def build_caller(self, admitted: ApiKeyAccess, headers: Headers, face: str) -> Caller:
        """Build the caller from an API key and headers. Raises Invalid or Forbidden for unacceptable headers."""
        return self.build_context(admitted, headers, face).caller

    def is_owner(self, headers: Headers) -> bool:
        return self._is_owner_secret(headers.get("authorization", "").partition(" ")[2].strip())

    def _is_owner_secret(self, secret: str) -> bool:
        return secrets.compare_digest(secret.encode(), self.own_secret.encode())

    def _create_context(self, admitted: ApiKeyAccess, agent: str, project: str, face: str) -> Context:
        own = replace(self._app.context.caller, project=self._own_project)
        is_key = admitted is not _OWNER
        if is_key and own.project == project_detection.USER and private_record.keeps_user(self._app.context.settings):
            own = replace(own, project=SHARED_DEFAULT_PROJECT)
        caller = create_caller(own, admitted, unquote(agent), project, face)
        return confine(replace(self._app.context, caller=caller))


def create_caller(own: Caller, admitted: ApiKeyAccess, agent: str, project: str, face: str) -> Caller:
    """Build a request's caller. `own` is the server's, which has the default project and the owner's name."""
    grant = admitted.grant
    if agent and sanitize_actor_name(agent) != agent:
        raise Invalid(f"invalid agent name {agent[:60]!r}", "use only letters, digits, dots, dashes, '_' and '@'")
    default_actor = own.actor if admitted is _OWNER else sanitize_actor_name(admitted.name)
    if grant.sign_in is not None:
        default_actor = _name_client(grant.sign_in.client_name)
    if grant.agent is not None and is_client_agent(agent):
        agent = grant.agent  # `install` chose the AI tool's name, so it is only a default
    actor = qualify_agent(grant, agent or grant.agent or default_actor)
    grant.check_agent(actor)
    return Caller(
        actor=actor,
        declared_agent="" if grant.sign_in is None else agent,
        face=face,
        project=_choose_project(admitted, project, own.project),
        claimed=grant.agent is None and admitted is not _OWNER,
        grant=grant,
    )


def _name_client(registered: str) -> str:
    """Derive an agent's name from an OAuth client's, such as "Claude Code (cortex)". AI tools get their usual names."""
    name = sanitize_actor_name(registered.replace("@", "."))
    return next((client for client in KNOWN_CLIENTS if f"{name.lower()}-".startswith(f"{client}-")), name)


def _choose_project(admitted: ApiKeyAccess, requested: str, default: str) -> str:
    if requested:
        return project_detection.check_name(requested)
    sign_in = admitted.grant.sign_in
    if sign_in is not None and sign_in.project is not None:
        return sign_in.project
    patterns = admitted.grant.projects
    if patterns is not None and len(patterns) == 1 and "*" not in patterns[0]:
        return patterns[0]
    return default


def read_bearer_token(headers: Headers) -> str:
    kind, _, secret = headers.get("authorization", "").partition(" ")
    if kind.lower() != "bearer" or not secret.strip():
        raise Unauthenticated(
            "the request has no API key",
            "send `Authorization: Bearer ctx_…`; create a key with `cortex key create --name N`",
        )
    return secret.strip()
