"""API key authentication for network clients. Their connections are closed if the key is revoked."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import parse_qsl, quote, unquote

from msgspec import structs
from starlette.types import Scope

from cortex.app import App
from cortex.base import metrics
from cortex.errors import CortexError, Forbidden, Invalid, Unauthenticated, Unavailable
from cortex.mcp.calling import Calling
from cortex.mcp.connection import CONNECTION_HEADER, identify_remote
from cortex.mcp.initialize import STATELESS_VERSION
from cortex.mcp.lists import list_offered_presets
from cortex.mcp.project import ProjectResolver
from cortex.mcp.session import ClientSession, Identify, get_client_name
from cortex.ops.context import Caller
from cortex.ops.permissions import Permissions
from cortex.server.authentication import Authenticator
from cortex.server.request_info import AGENT, FOLDER, PROJECT, check_protocol, decode_headers, is_local
from cortex.settings import SETTINGS, Settings
from cortex.settings.project_detection import check_name
from cortex.settings.value_types import RawSetting
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess

# The limit on open connections and sessions, and the interval between checks for revoked keys.
MCP_SESSIONS_MAX = 1_000
MCP_EDGE_SESSIONS_MAX = 100
MCP_KEY_CHECK_SECONDS = 1

# The key of the IncomingMessage in the ASGI scope, for handlers that see only the scope.
INCOMING = "cortex.incoming"

_URL_SETTINGS = {
    setting.key.removeprefix("mcp."): setting
    for setting in SETTINGS
    if setting.key in {"mcp.tools", "mcp.tool_names", "mcp.result_tokens", "mcp.structured"}
}


class IncomingMessage:
    """One request or message from the network. `key` names its API key, which is fixed per connection."""

    def __init__(
        self,
        headers: Mapping[str, str],
        key: str | None = None,
        open_session: Callable[[IncomingMessage], ClientSession] | None = None,
    ) -> None:
        self.headers = headers
        self.key = key
        # The client's connection id, if it has made a handshake but its session lasts only for this request.
        self.stateless_connection: str | None = None
        # Set for an access token that later messages can replace. The connection stays open when it expires.
        self.renewable: Permissions | None = None
        # The first message of the session that this one has joined.
        self.conversation: IncomingMessage | None = None
        self._open_session = open_session

    @cached_property
    def session(self) -> ClientSession:
        """The client's session. It is created lazily, since most messages belong to an existing one."""
        assert self._open_session is not None, "the authenticator supplies open_session"
        return self._open_session(self)

    @property
    def has_session(self) -> bool:
        """Whether the message is for Cortex's own tools. The transports can also carry another server of the SDK."""
        return self._open_session is not None

    def leave(self) -> None:
        if "session" in vars(self):
            self.session.close()

    def join_session(self, conversation: IncomingMessage) -> IncomingMessage:
        """Return this message as part of a session, which from now on uses this message's access token."""
        if self.renewable is not None:
            conversation.session.grant = self.renewable
            conversation.headers = {**conversation.headers, "authorization": self.headers["authorization"]}
        joined = IncomingMessage(self.headers, self.key, lambda _: conversation.session)
        joined.conversation = conversation
        return joined


def get_incoming(calling: Calling) -> IncomingMessage:
    request: Any = calling.request
    incoming: IncomingMessage = request if isinstance(request, IncomingMessage) else request.scope[INCOMING]
    return incoming


class McpAuthenticator(Protocol):
    """An authenticator of MCP requests."""

    def authenticate(self, scope: Scope) -> IncomingMessage:
        """Raise CortexError if the request is rejected."""
        ...

    def reauthenticate(self, incoming: IncomingMessage) -> None:
        """Authenticate another message on the same connection. Raises CortexError if it is rejected."""
        ...

    def still_valid(self, incoming: IncomingMessage) -> bool: ...


class ApiKeyAuthenticator:
    """The authenticator that uses the same API keys as the server's other interfaces."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        self._app = app
        self._authenticator = authenticator

    def authenticate(self, scope: Scope) -> IncomingMessage:
        """Return a request's incoming message. Raises Unauthenticated, RateLimited, Forbidden or Invalid."""
        headers = decode_headers(scope["headers"])
        check_protocol(headers)
        admitted = self._authenticator.admit(headers)
        server_settings = self._app.context.settings
        settings = _apply_url_settings(server_settings, scope["query_string"])
        # The owner's clients choose for themselves, as they do if no server is running.
        if server_settings.mcp_strict == "on" and not admitted.grant.is_owner:
            settings = _limit_tool_sets(settings, server_settings)
        sign_in = admitted.grant.sign_in
        url_project = _read_url_project(scope["query_string"]) or (sign_in.project if sign_in else None)

        def open_session(incoming: IncomingMessage) -> ClientSession:
            resolver = self._make_resolver(admitted, headers, scope)
            connection = identify_remote(
                headers.get(CONNECTION_HEADER, ""),
                is_owner=admitted.grant.key is None,
                is_lasting=headers.get("mcp-protocol-version", "").strip() != STATELESS_VERSION,
            )
            if incoming.stateless_connection is not None:
                connection = connection._replace(id=incoming.stateless_connection)
                resolver.is_stateless = True
            identify = self._identify(resolver, url_project)
            overload = self._authenticator.overload if admitted.grant.key else None
            return ClientSession(settings, self._get_app, identify, resolver, admitted.grant, connection, overload)

        incoming = IncomingMessage(headers, admitted.grant.key, open_session)
        # A WebSocket or a subscription of the stateless protocol can get a new token only by reconnecting.
        if sign_in is not None and scope["type"] == "http" and headers.get("mcp-method") != "subscriptions/listen":
            incoming.renewable = admitted.grant
        return incoming

    def reauthenticate(self, incoming: IncomingMessage) -> None:
        self._authenticator.admit(incoming.headers)

    def still_valid(self, incoming: IncomingMessage) -> bool:
        """Check that a connection's API key is still valid, without counting against its rate limit."""
        if incoming.renewable is not None:
            return self._authenticator.has_open_grant(incoming.headers)
        return self._authenticator.recheck(incoming.headers) is not None

    async def _get_app(self) -> App:
        return self._app

    def _identify(self, resolver: ProjectResolver, url_project: str | None) -> Identify:
        """`url_project` holds for the whole session, because an SSE client posts its messages to another URL."""
        # A cache of the last authenticated caller, its project, and the resulting caller.
        last: tuple[Caller, str | None, Caller] | None = None

        async def identify(calling: Calling) -> Caller:
            nonlocal last
            incoming = get_incoming(calling)
            headers = incoming.headers
            if url_project is not None and not headers.get(PROJECT):
                headers = {**headers, PROJECT: quote(url_project)}
            resolver.is_project_named = bool(headers.get(PROJECT))
            # Check on every call: an agent name that was free when the session began may now belong to an API key.
            admitted = self._authenticator.recheck(headers)
            if admitted is None and incoming.conversation is not None:  # a subscription outlasts its first token
                admitted = self._authenticator.recheck(incoming.conversation.headers)
            if admitted is None:
                raise Unauthenticated("the API key was revoked or has expired", "ask for a new key, or sign in again")
            caller = self._authenticator.build_caller(admitted, headers, "mcp")
            project = None if PROJECT in headers else await resolver.project(calling)
            if last is None or last[0] is not caller or last[1] != project:
                last = caller, project, _place_caller(caller, project, calling if AGENT not in headers else None)
            return last[2]

        return identify

    def _make_resolver(self, admitted: ApiKeyAccess, headers: Mapping[str, str], scope: Scope) -> ProjectResolver:
        other_headers = {name: value for name, value in headers.items() if name != PROJECT}
        default_project = self._authenticator.build_caller(admitted, other_headers, "mcp").project
        folder = unquote(headers.get(FOLDER, "")) if admitted.grant.key is None else ""
        return ProjectResolver(
            Path(folder) if folder else None,
            default_project,
            here=is_local(scope, headers),
        )


def _place_caller(caller: Caller, project: str | None, unnamed: Calling | None) -> Caller:
    if caller.grant.key is None and unnamed is not None:
        # The database's owner has no named API key, so use the client's name.
        caller = replace(caller, actor=get_client_name(unnamed), claimed=True)
    return caller if project is None or not caller.grant.reach.includes(project) else replace(caller, project=project)


def _read_url_project(query: bytes) -> str | None:
    name = dict(parse_qsl(query.decode(errors="replace"))).get("project")
    return None if name is None else check_name(name)


def _apply_url_settings(settings: Settings, query: bytes) -> Settings:
    if not query:
        return settings
    overrides: dict[str, Any] = {}
    for name, value in parse_qsl(query.decode("latin-1")):
        if (setting := _URL_SETTINGS.get(name)) is not None:
            parsed = setting.kind.read(RawSetting(value, "the URL", Path(), None, text=True))
            if parsed is None:
                raise Invalid(f"invalid {name} in the URL: {value[:60]!r}", f"use {setting.kind.accepts}")
            overrides[setting.name] = parsed
    return structs.replace(settings, **overrides)


def _limit_tool_sets(client: Settings, server: Settings) -> Settings:
    """Keep only the tool sets that the server offers too. Raises Forbidden if none remains."""
    allowed = list_offered_presets(server)
    tool_sets = tuple(name for name in list_offered_presets(client) if name in allowed)
    if not tool_sets:
        raise Forbidden(
            f"this server does not offer the tool set {','.join(client.mcp_tools)}",
            f"use {','.join(server.mcp_tools)}, or ask its operator to change `mcp.tools`",
        )
    return structs.replace(client, mcp_tools=tool_sets)


class OpenConnections:
    """A bounded set of long-lived connections. Each is closed if its API key is revoked or it is idle too long."""

    def __init__(self, still_valid: Callable[[IncomingMessage], bool], *, small: bool = False) -> None:
        self._still_valid = still_valid
        self._connections_max = MCP_EDGE_SESSIONS_MAX if small else MCP_SESSIONS_MAX
        self._open: dict[object, OpenConnection] = {}
        self._checker: asyncio.Task[None] | None = None
        self._is_closed = False
        metrics.MCP_CONVERSATIONS.labels().follow(lambda: len(self._open))

    def begin(
        self, incoming: IncomingMessage, end: Callable[[], None], *, idle_seconds: float | None = None
    ) -> OpenConnection:
        """Register a connection. `end` disconnects its client. Raises Unavailable if there are too many."""
        if self._is_closed:
            # Disconnected clients reconnect at once, which would keep the server from stopping.
            raise Unavailable("the server is shutting down", "try again", retry_after_ms=1_000)
        if len(self._open) >= self._connections_max:
            self._make_room()
        if len(self._open) >= self._connections_max:
            raise Unavailable(
                f"too many open sessions (the limit is {self._connections_max})",
                "close some of them",
                retry_after_ms=10_000,
            )
        connection = OpenConnection(incoming, end, idle_seconds, self._open)
        self._open[connection] = connection
        if self._checker is None or self._checker.done():
            self._checker = asyncio.create_task(self._check_periodically())
        return connection

    def _make_room(self) -> None:
        """Close the least recently used session of the API key with the most sessions, so no key locks out others."""
        busiest_key = Counter(connection.incoming.key for connection in self._open.values()).most_common(1)[0][0]
        unused = [
            connection
            for connection in self._open.values()
            if connection.incoming.key == busiest_key and connection.is_unused
        ]
        if unused:
            min(unused, key=lambda connection: connection.used_at).end()

    def end_all(self) -> None:
        self._is_closed = True
        for connection in list(self._open):
            self._open[connection].end()

    async def _check_periodically(self) -> None:
        while self._open:
            await asyncio.sleep(MCP_KEY_CHECK_SECONDS)
            for connection in list(self._open.values()):
                if connection.is_idle or not self._is_valid(connection.incoming):
                    connection.end()

    def _is_valid(self, incoming: IncomingMessage) -> bool:
        try:
            return self._still_valid(incoming)
        except Unauthenticated:
            return False
        except CortexError:
            return True  # the database is unreadable now, so check again next time


class OpenConnection:
    """A long-lived connection, registered until `leave` is called."""

    def __init__(
        self,
        incoming: IncomingMessage,
        end: Callable[[], None],
        idle_seconds: float | None,
        registry: dict[object, OpenConnection],
    ) -> None:
        self.incoming = incoming
        self.end = end
        self.in_use = 0
        self._idle_seconds = idle_seconds
        self._registry = registry
        self.used_at = time.monotonic()

    @property
    def is_unused(self) -> bool:
        return self._idle_seconds is not None and not self.in_use

    @property
    def is_idle(self) -> bool:
        return self.is_unused and time.monotonic() - self.used_at > (self._idle_seconds or 0)

    def __enter__(self) -> None:
        self.in_use += 1

    def __exit__(self, *exc_info: object) -> None:
        self.in_use -= 1
        self.used_at = time.monotonic()

    def leave(self) -> None:
        self._registry.pop(self, None)
