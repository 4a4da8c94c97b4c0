"""Who comes over a network: authenticated by key, given a session, and disconnected once the key is revoked."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import parse_qsl, unquote

from msgspec import structs
from starlette.types import Scope

from cortex.app import App
from cortex.base import metrics
from cortex.errors import CortexError, Invalid, Unauthenticated, Unavailable
from cortex.mcp.connection import CONNECTION_HEADER, KEEP_HEADER, identify_remote
from cortex.mcp.initialize import STATELESS_VERSION
from cortex.mcp.project import Calling, ProjectResolver
from cortex.mcp.session import ClientSession, Identify, client_name
from cortex.ops.context import Caller
from cortex.ops.node.api_key_cache import ApiKeyAccess
from cortex.server.authentication import Authenticator
from cortex.server.headers import AGENT, FOLDER, FORMER_PROJECTS, PROJECT, headers_of, is_local
from cortex.settings import SETTINGS, Settings
from cortex.settings.value_types import RawSetting

# Connections and sessions open at once, and how often open ones are looked over for keys that were revoked.
MCP_SESSIONS_MAX = 1_000
MCP_EDGE_SESSIONS_MAX = 100
MCP_LOOK_OVER_SECONDS = 1

# Where an incoming message stands in the scope of its request, for what only sees that.
INCOMING = "cortex.incoming"

_OF_URL = {
    setting.key.removeprefix("mcp."): setting
    for setting in SETTINGS
    if setting.key in {"mcp.tools", "mcp.tool_names", "mcp.result_tokens", "mcp.structured"}
}


class IncomingMessage:
    """One request or message that came over a network. `key` names who sent it: a connection belongs to one key."""

    def __init__(
        self,
        headers: Mapping[str, str],
        key: str | None = None,
        open_session: Callable[[], ClientSession] | None = None,
    ) -> None:
        self.headers = headers
        self.key = key
        self._open_session = open_session

    @cached_property
    def session(self) -> ClientSession:
        """What handles it; made when it is needed, since most messages belong to a conversation that has one."""
        assert self._open_session is not None, "an authenticator says how to open a session"
        return self._open_session()

    def leave(self) -> None:
        """The conversation that began with it is over."""
        if "session" in vars(self):
            self.session.close()

    def within(self, conversation: "IncomingMessage") -> "IncomingMessage":
        """The same in the session of the conversation that it belongs to."""
        return IncomingMessage(self.headers, self.key, lambda: conversation.session)


def incoming_of(calling: Calling) -> IncomingMessage:
    """The incoming message that a handler of the SDK's server is called for."""
    request: Any = calling.request
    found: IncomingMessage = request if isinstance(request, IncomingMessage) else request.scope[INCOMING]
    return found


class McpAuthenticator(Protocol):
    """Says who sent a request, and refuses whoever may not."""

    def authenticate(self, scope: Scope) -> IncomingMessage:
        """The incoming message of a request. Raises CortexError where it is refused."""
        ...

    def reauthenticate(self, incoming: IncomingMessage) -> None:
        """Authenticate one more message on the same connection. Raises CortexError where it is refused."""
        ...

    def still_valid(self, incoming: IncomingMessage) -> bool:
        """Whether an open connection may stay open."""
        ...


class ApiKeyAuthenticator:
    """Authenticates as the node does for all its interfaces."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        self._app = app
        self._authenticator = authenticator

    def authenticate(self, scope: Scope) -> IncomingMessage:
        """The incoming message of a request. Raises Unauthenticated, RateLimited, Forbidden, Invalid."""
        headers = headers_of(scope["headers"])
        admitted = self._authenticator.admit(headers)
        settings = _asked_for(self._app.context.settings, scope["query_string"])

        def open_session() -> ClientSession:
            resolver = self._resolver(admitted, headers, scope)
            connection = identify_remote(
                headers.get(CONNECTION_HEADER, ""),
                is_owner=admitted.grant.key is None,
                is_lasting=headers.get("mcp-protocol-version", "").strip() != STATELESS_VERSION,
                keeps=headers.get(KEEP_HEADER) != "off",
            )
            return ClientSession(settings, self._opened, self._identify(resolver), resolver, admitted.grant, connection)

        return IncomingMessage(headers, admitted.grant.key, open_session)

    def reauthenticate(self, incoming: IncomingMessage) -> None:
        """Authenticate one more message on the same connection. Raises what `admit` raises of a key."""
        self._authenticator.admit(incoming.headers)

    def still_valid(self, incoming: IncomingMessage) -> bool:
        """Whether the key of an open connection still counts. Takes nothing of what the key may do."""
        return self._authenticator.known(incoming.headers) is not None

    async def _opened(self) -> App:
        return self._app

    def _identify(self, resolver: ProjectResolver) -> Identify:
        # What the authenticator said of the caller last, and what came of it.
        last: tuple[Caller, str | None, Caller] | None = None

        async def identify(calling: Calling) -> Caller:
            nonlocal last
            headers = incoming_of(calling).headers
            # Looked up for each call: names that were free when a conversation began may be those of keys by now.
            admitted = self._authenticator.known(headers)
            if admitted is None:
                raise Unauthenticated("the API key was revoked or has expired", "ask for another")
            caller = self._authenticator.caller(admitted, headers, "mcp")
            project = None if PROJECT in headers else await resolver.project(calling)
            if last is None or last[0] is not caller or last[1] != project:
                last = caller, project, _placed(caller, project, calling if AGENT not in headers else None)
            return last[2]

        return identify

    def _resolver(self, admitted: ApiKeyAccess, headers: Mapping[str, str], scope: Scope) -> ProjectResolver:
        without = {name: value for name, value in headers.items() if name != PROJECT}
        otherwise = self._authenticator.caller(admitted, without, "mcp").project
        folder = unquote(headers.get(FOLDER, "")) if admitted.grant.key is None else ""
        return ProjectResolver(
            Path(folder) if folder else None,
            otherwise,
            here=is_local(scope, headers),
            former=headers.get(FORMER_PROJECTS, ""),
        )


def _placed(caller: Caller, project: str | None, unnamed: Calling | None) -> Caller:
    """The caller in the project that it works in, if that is in reach."""
    if caller.grant.key is None and unnamed is not None:
        # Whoever owns the file has no key with a name; the client has one.
        caller = replace(caller, actor=client_name(unnamed), claimed=True)
    return caller if project is None or not caller.grant.reach.includes(project) else replace(caller, project=project)


def _asked_for(settings: Settings, query: bytes) -> Settings:
    """The settings with those that the URL gives for this client, as in `/mcp?tools=trust`."""
    if not query:
        return settings
    chosen: dict[str, Any] = {}
    for name, value in parse_qsl(query.decode("latin-1")):
        if (setting := _OF_URL.get(name)) is not None:
            found = setting.kind.read(RawSetting(value, "the URL", Path(), None, text=True))
            if found is None:
                raise Invalid(f"{name} is {value[:60]!r} in the URL", f"give {setting.kind.accepts}")
            chosen[setting.name] = found
    return structs.replace(settings, **chosen)


class OpenConnections:
    """Connections that last: so many at most, ended when their key is revoked or nobody used them for long."""

    def __init__(self, still_valid: Callable[[IncomingMessage], bool], *, small: bool = False) -> None:
        self._still_valid = still_valid
        self._most = MCP_EDGE_SESSIONS_MAX if small else MCP_SESSIONS_MAX
        self._open: dict[object, OpenConnection] = {}
        self._looking: asyncio.Task[None] | None = None
        self._over = False
        metrics.MCP_CONVERSATIONS.labels().follow(lambda: len(self._open))

    def begin(
        self, incoming: IncomingMessage, end: Callable[[], None], *, idle_seconds: float | None = None
    ) -> "OpenConnection":
        """Enter a connection; `end` disconnects the client. Raises Unavailable where there are too many."""
        if self._over:
            # Clients that are disconnected come back at once, and would keep the server from ending.
            raise Unavailable("the node is ending", "try again", retry_after_ms=1_000)
        if len(self._open) >= self._most:
            self._make_room()
        if len(self._open) >= self._most:
            raise Unavailable(f"{self._most} sessions are open", "close some of them", retry_after_ms=10_000)
        connection = OpenConnection(incoming, end, idle_seconds, self._open)
        self._open[connection] = connection
        if self._looking is None or self._looking.done():
            self._looking = asyncio.create_task(self._look_over())
        return connection

    def _make_room(self) -> None:
        """End the session that nobody used for the longest, of the key that has most: it keeps no other key out."""
        most = Counter(connection.incoming.key for connection in self._open.values()).most_common(1)[0][0]
        unused = [
            connection for connection in self._open.values() if connection.incoming.key == most and connection.is_unused
        ]
        if unused:
            min(unused, key=lambda connection: connection.used_at).end()

    def end_all(self) -> None:
        """End every connection, and begin no more."""
        self._over = True
        for connection in list(self._open):
            self._open[connection].end()

    async def _look_over(self) -> None:
        while self._open:
            await asyncio.sleep(MCP_LOOK_OVER_SECONDS)
            for connection in list(self._open.values()):
                if connection.is_idle or not self._is_valid(connection.incoming):
                    connection.end()

    def _is_valid(self, incoming: IncomingMessage) -> bool:
        try:
            return self._still_valid(incoming)
        except Unauthenticated:
            return False
        except CortexError:
            return True  # the file cannot be read now; the next look may tell


class OpenConnection:
    """One connection that lasts, until `leave`."""

    def __init__(
        self,
        incoming: IncomingMessage,
        end: Callable[[], None],
        idle_seconds: float | None,
        among: dict[object, "OpenConnection"],
    ) -> None:
        self.incoming = incoming
        self.end = end
        self.in_use = 0
        self._idle_seconds = idle_seconds
        self._among = among
        self.used_at = time.monotonic()

    @property
    def is_unused(self) -> bool:
        """Whether it is a session that nobody uses now."""
        return self._idle_seconds is not None and not self.in_use

    @property
    def is_idle(self) -> bool:
        """Whether nobody has used it for as long as it may be kept."""
        return self.is_unused and time.monotonic() - self.used_at > (self._idle_seconds or 0)

    def __enter__(self) -> None:
        """It is in use while somebody is within."""
        self.in_use += 1

    def __exit__(self, *told: object) -> None:
        self.in_use -= 1
        self.used_at = time.monotonic()

    def leave(self) -> None:
        """The connection is gone."""
        self._among.pop(self, None)
