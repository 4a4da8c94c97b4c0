"""Tool calls without the SDK, which takes 40 MB to load and more time for a call than a cached search does.

Only calls that the SDK is certain to accept are run here. A test checks that both give the same responses.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import count
from typing import Annotated, Any, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from cortex.base import limits
from cortex.errors import CortexError
from cortex.mcp import call_tool, initialize
from cortex.mcp.calling import Calling, EncodedResponse, ProtocolError, to_protocol_error
from cortex.mcp.initialize import STATELESS_VERSION, ClientInfo
from cortex.mcp.session import ClientSession
from cortex.mcp.tools import ToolCatalog

# This many pending requests mean that the client is not reading responses, so its requests are no longer read.
MCP_PENDING_MAX = 2 * limits.MCP_CALLS_MAX

# Earlier versions have batches, and no structured content.
_OLDEST_VERSION = "2025-06-18"
_LINE_BYTES_MAX = 256 << 10
_CONNECTION_CLOSED = {"code": -32000, "message": "Connection closed"}
INTERNAL_ERROR = {"code": -32603, "message": "Internal server error"}

logger = logging.getLogger("cortex.mcp.calls")

_catalog = ToolCatalog()

type CallId = int | str


class _Root(Struct):
    uri: Annotated[str, Meta(pattern="^file:")]


class _Roots(Struct):
    roots: list[_Root]


class _PlainRoot(Struct, forbid_unknown_fields=True):
    uri: Annotated[str, Meta(pattern="^file:///")]
    name: str = ""


class _PlainRoots(Struct, forbid_unknown_fields=True):
    roots: list[_PlainRoot]


class _CallParams(Struct, forbid_unknown_fields=True, rename="camel"):
    name: str
    arguments: dict[str, Any] = {}
    meta: dict[str, Any] = msgspec.field(default={}, name="_meta")
    input_responses: dict[Literal["roots"], _PlainRoots] = {}
    request_state: str = ""


class Message(Struct, forbid_unknown_fields=True):
    """A request, a notification or a response."""

    jsonrpc: Literal["2.0"]
    id: CallId | UnsetType = UNSET
    method: str = ""
    params: dict[str, Any] = {}
    result: dict[str, Any] | UnsetType = UNSET
    error: dict[str, Any] | UnsetType = UNSET

    @property
    def has_outcome(self) -> bool:
        return self.result is not UNSET or self.error is not UNSET

    @property
    def is_notification_or_response(self) -> bool:
        if self.method:
            return self.id is UNSET and not self.has_outcome
        return self.id is not UNSET and self.has_outcome


class ToolCall(NamedTuple):
    id: CallId
    client: ClientInfo
    params: dict[str, Any]


_decode = msgspec.json.Decoder(Message).decode


def read_message(line: bytes) -> Message | None:
    """Parse a line. Return None if it is invalid, or if the SDK's parser might read it differently."""
    try:
        message = _decode(line) if len(line) <= _LINE_BYTES_MAX else None
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return None
    return message if message and initialize.is_shallow(message.params) else None


def read_call(message: Message | None, client: ClientInfo | None) -> ToolCall | None:
    """Return the call that a message makes, or None to leave it to the SDK. `client` has opened the session."""
    if message is None or message.method != "tools/call" or message.has_outcome or message.id is UNSET:
        return None
    if client is None or client.version < _OLDEST_VERSION or not initialize.is_id(message.id):
        return None
    try:
        meta = msgspec.convert(message.params, _CallParams).meta
    except msgspec.ValidationError:
        return None
    if client.version == STATELESS_VERSION:
        client = initialize.read_stateless_client(meta)
    elif initialize.list_reserved_keys(meta):
        return None
    if client is None or not initialize.is_id(meta.get("progressToken", 0)):
        return None
    return ToolCall(message.id, client, message.params)


class DirectCalls:
    """The running calls of one client. `send` takes the id of a call, and a message that belongs to it."""

    def __init__(
        self, get_session: Callable[[], ClientSession], send: Callable[[CallId, bytes], Awaitable[None]]
    ) -> None:
        self._get_session = get_session
        self._send = send
        self._running: dict[asyncio.Task[None], CallId] = {}
        self._is_closed = False
        self._roots_requests: dict[object, asyncio.Future[Message]] = {}
        self._request_numbers = count(1)

    async def start(self, call: ToolCall, request: object = None) -> asyncio.Task[None]:
        """Run a call in a task, once there is room. A call that the client cancels sends no response."""
        while len(self._running) >= MCP_PENDING_MAX:
            await asyncio.wait(self._running, return_when=asyncio.FIRST_COMPLETED)
        task = asyncio.create_task(self._respond(call, request))
        self._running[task] = call.id
        task.add_done_callback(self._running.pop)
        if self._is_closed:
            task.cancel()
        return task

    def observe(self, message: Message) -> None:
        """Act on a client's notification or response, if it concerns a call that runs here."""
        if message.method == "notifications/cancelled":
            for task, call_id in self._running.items():
                if str(call_id) == str(message.params.get("requestId")) and not task.cancelling():
                    task.cancel()
        elif (response := self._roots_requests.pop(message.id, None)) and not response.done():
            response.set_result(message)

    async def drain(self) -> None:
        if self._running:
            await asyncio.wait(self._running)

    def close(self) -> None:
        """Cancel the running calls. Each then sends an error."""
        self._is_closed = True
        for task in self._running:
            task.cancel()

    async def _respond(self, call: ToolCall, request: object) -> None:
        try:
            response = _encode(id=call.id, result=await self._run(call, request))
        except ProtocolError as error:
            response = _encode(id=call.id, error={"code": error.code, "message": str(error)})
        except asyncio.CancelledError:
            if not self._is_closed:
                raise
            response = _encode(id=call.id, error=_CONNECTION_CLOSED)
        except Exception:  # the client must not wait forever
            logger.exception("cannot respond to a tool call")
            response = _encode(id=call.id, error=INTERNAL_ERROR)
        await self._send(call.id, EncodedResponse(response))

    async def _run(self, call: ToolCall, request: object) -> dict[str, Any]:
        try:
            session = self._get_session()
        except CortexError as error:  # the headers name an agent or a project that the API key does not allow
            raise to_protocol_error(error) from None
        calling = Calling(call.client, "tools/call", call.params, request, partial(self._list_roots, call.id), None)
        if "progressToken" in call.params.get("_meta", {}):
            calling.report_progress = partial(self._report_progress, call, asyncio.current_task())
        result = await call_tool.call(session, _catalog.offer(session.settings, session.grant), calling)
        if call.client.version == STATELESS_VERSION:
            return result | {"_meta": initialize.STATELESS_FIELDS["_meta"]}
        return {name: value for name, value in result.items() if name != "resultType"}

    async def _report_progress(
        self, call: ToolCall, task: asyncio.Task[None] | None, done: int, total: int | None, label: str
    ) -> None:
        if task not in self._running or task.cancelling():
            return
        params = {"progressToken": call.params["_meta"]["progressToken"], "progress": done, "message": label}
        if total is not None:
            params["total"] = total
        await self._send(call.id, _encode(method="notifications/progress", params=params))

    async def _list_roots(self, call_id: CallId) -> list[str]:
        request_id = f"roots-{next(self._request_numbers)}"  # the SDK's own requests have integer ids
        response = self._roots_requests[request_id] = asyncio.get_running_loop().create_future()
        try:
            await self._send(call_id, _encode(id=request_id, method="roots/list"))
            reply = await response
            if reply.error is not UNSET:
                raise ValueError(reply.error.get("message"))
            return [root.uri for root in msgspec.convert(reply.result, _Roots).roots]
        except msgspec.ValidationError as error:
            raise ValueError(str(error)) from None
        finally:
            self._roots_requests.pop(request_id, None)


def _encode(**fields: object) -> bytes:
    return msgspec.json.encode({"jsonrpc": "2.0", **fields})
