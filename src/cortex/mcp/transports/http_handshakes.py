"""Streamable HTTP for the protocol versions with a handshake, on a server with several workers.

No worker holds a session. The session id carries what later requests need from the handshake, and each request gets a
session of its own. The id needs no signature, because it holds only values that the client supplied.
"""

import base64
import secrets
from collections.abc import Coroutine, Iterator
from functools import partial
from typing import Annotated, Any

import anyio
import msgspec
from mcp.server.connection import Connection
from mcp.types import JSONRPCRequest
from msgspec import Meta, Struct
from starlette.types import Receive, Scope, Send

from cortex.errors import CortexError, Invalid
from cortex.mcp import initialize
from cortex.mcp.transports import http_body
from cortex.mcp.transports.authentication import IncomingMessage
from cortex.mcp.transports.direct_calls import ToolCall
from cortex.mcp.transports.http_sessions import (
    SESSION,
    CallStream,
    HttpSession,
    HttpSessions,
    Sent,
    make_no_session_error,
)
from cortex.mcp.transports.websocket_sse import MCP_FINISH_SECONDS

CLIENT_NAME_CHARS_MAX = 100


class _Handshake(Struct, frozen=True, array_like=True):
    """The content of a session id. `connection` identifies the client in the activity record."""

    connection: Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]
    version: str
    client_name: Annotated[str, Meta(max_length=CLIENT_NAME_CHARS_MAX)]
    has_roots: bool


class StatelessSessions(HttpSessions):
    """The HTTP sessions of one worker, each of which lasts for one request."""

    async def serve(self, incoming: IncomingMessage, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["method"] == "POST":
            await self._post(incoming, receive, send)
        else:  # there is no stream of notifications, and nothing to end
            await http_body.answer(send, 405, headers=[(b"allow", b"POST")])

    def _find_client(self, incoming: IncomingMessage) -> initialize.ClientInfo | None:
        try:
            handshake = _decode_id(incoming.headers.get(SESSION))
        except CortexError:  # `_take` reports it, unless this is a handshake
            return None
        return initialize.ClientInfo(handshake.version, handshake.client_name, handshake.has_roots)

    async def _take(
        self,
        message: Sent,
        incoming: IncomingMessage,
        receive: Receive,
        send: Send,
        *,
        streams: bool,
    ) -> None:
        if isinstance(message, JSONRPCRequest) and message.method == "initialize":
            handshake = _read_handshake(message)
        else:
            handshake = _decode_id(incoming.headers.get(SESSION))
        incoming.stateless_connection = handshake.connection
        session = HttpSession(incoming, base64.urlsafe_b64encode(msgspec.msgpack.encode(handshake)).decode())
        connection = self._connections.begin(incoming, partial(self._end, session))
        if isinstance(message, ToolCall):
            self._open[session] = connection
        else:
            self._start(session, connection, self._resume(session, handshake))
        try:
            await self._answer(session, message, incoming, receive, send, streams=streams)
            with anyio.move_on_after(MCP_FINISH_SECONDS):  # a broken stream does not cancel its call
                await session.direct.drain()
                await session.channel.drain()
        finally:
            self._end(session)

    def _resume(self, session: HttpSession, handshake: _Handshake) -> Coroutine[Any, Any, None]:
        client = {"name": handshake.client_name, "version": ""}
        capabilities: dict[str, Any] = {"roots": {}} if handshake.has_roots else {}
        connection = Connection.from_envelope(handshake.version, client, capabilities)
        return session.channel.resume_session(self._server, self._state, connection)

    def _name_events(self, session: HttpSession, call: CallStream) -> Iterator[str] | None:
        """Send no event ids, since a stream cannot be resumed."""
        return None


def _read_handshake(request: JSONRPCRequest) -> _Handshake:
    """Read an `initialize` request. The SDK rejects a malformed one."""
    params = request.params or {}
    version = params.get("protocolVersion")
    client = params.get("clientInfo")
    name = client.get("name") if isinstance(client, dict) else None
    capabilities = params.get("capabilities")
    return _Handshake(
        connection=secrets.token_hex(8),
        version=version if version in initialize.VERSIONS else initialize.VERSIONS[-1],
        client_name=name[:CLIENT_NAME_CHARS_MAX].encode(errors="replace").decode() if isinstance(name, str) else "",
        has_roots=isinstance(capabilities, dict) and capabilities.get("roots") is not None,
    )


def _decode_id(name: str | None) -> _Handshake:
    if name is None:
        raise Invalid("the request has no session id", f"send `initialize` first, then its {SESSION}")
    try:
        handshake = msgspec.msgpack.decode(base64.urlsafe_b64decode(name.strip()), type=_Handshake)
    except ValueError, msgspec.DecodeError:
        raise make_no_session_error(name) from None
    if handshake.version not in initialize.VERSIONS:
        raise make_no_session_error(name)
    return handshake
