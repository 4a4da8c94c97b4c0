"""A single-client MCP proxy. It forwards messages to a server that already has the database open.

Several editors therefore share one embedder and one cache, and this process loads neither the SDK nor the database. If
the server stops, the client stays connected, and the caller continues by opening the database itself.
"""

import queue
import socket
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from urllib.parse import quote, urlencode

import msgspec
from msgspec import Struct
from websockets.exceptions import WebSocketException
from websockets.sync.client import ClientConnection, connect
from websockets.typing import Subprotocol

from cortex.base import limits
from cortex.base.system.invocation import get_current_folder
from cortex.errors import TooLarge
from cortex.mcp import initialize
from cortex.mcp.client_folder import find_client_folder
from cortex.mcp.connection import CONNECTION_HEADER, format_header, identify_stdio
from cortex.mcp.reading_tools import READING_TOOLS
from cortex.mcp.transports.descriptors import LineSource, write_all
from cortex.server.node_file import NodeAddress
from cortex.server.request_info import AGENT, FOLDER, PROJECT
from cortex.settings import Settings

# How long to wait for a server. The first MCP client has to wait while the server loads the SDK.
MCP_ATTACH_SECONDS = 5

# Requests that change nothing, so they can be repeated if their outcome is unknown.
_REPEATABLE = ("tools/list", "resources/", "prompts/", "ping", "completion/", "logging/", "server/", "subscriptions/")
_USES_FACTS = ("tools/call", "resources/read", "prompts/get")

_TOO_LONG = b'{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"the line is too long"}}\n'


class _Head(Struct, frozen=True):
    """The fields that are needed to route a message."""

    id: str | int | None = None
    method: str | None = None


class _Named(Struct, frozen=True):
    name: str


class _Call(Struct, frozen=True):
    params: _Named


_decode = msgspec.json.Decoder(_Head).decode
_decode_batch = msgspec.json.Decoder(list[msgspec.Raw]).decode
_decode_call = msgspec.json.Decoder(_Call).decode


class HandedOverLines:
    """A client's lines after a hand-over: first those to replay, then the new ones.

    `answered` is true if the first line has already been answered.
    """

    def __init__(self, replay: list[bytes], incoming: queue.SimpleQueue[bytes | None], *, answered: bool) -> None:
        self.answered = answered
        self._replay = replay
        self._incoming = incoming

    def next(self) -> bytes | None:
        return self._replay.pop(0) if self._replay else self._incoming.get()


class StdioProxy:
    """A proxy between one client and a server. If `must_leave` returns True, it disconnects at the next call."""

    def __init__(
        self,
        lines: LineSource,
        outgoing: int,
        connection: ClientConnection,
        must_leave: Callable[[], bool] = lambda: False,
    ) -> None:
        self._must_leave = must_leave
        self._lines = lines
        self._outgoing = outgoing
        self._connection = connection
        self._lock = threading.Lock()
        self._connected = True
        self._client_left = False
        # The method and line of each pending request, by id.
        self._waiting: dict[str | int, tuple[str, bytes]] = {}
        self._greeting: list[bytes] = []
        self._later: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()

    def serve(self, first: bytes, *, answered: bool) -> HandedOverLines | None:
        """Forward messages. Return None when the client disconnects, or its remaining lines if the server does."""
        opening = _read_head(first).id if answered else None
        self._forward(first)
        threading.Thread(target=self._read, name="cortex-mcp-in", daemon=True).start()
        try:
            for text in self._connection:
                answer = text.encode() if isinstance(text, str) else text
                number = self._mark_answered(answer)
                if opening is not None and number == opening:
                    opening = None  # the client already has this response
                else:
                    write_all(self._outgoing, answer + b"\n")
                if self._client_left and not self._waiting:
                    return None
        except WebSocketException:
            pass  # the server is gone, as when the loop ends normally
        if opening is not None and not self._greeting:
            self._mark_answered(initialize.encode_reply(opening))  # a `server/discover` that was already answered
        return None if self._client_left else self._hand_over(answered=answered)

    def _read(self) -> None:
        """Read lines. This runs in a daemon thread, because a blocking read cannot be cancelled."""
        while True:
            try:
                line = self._lines.next()
            except TooLarge:
                write_all(self._outgoing, _TOO_LONG)
                continue
            except OSError:
                line = None
            if line is None:
                break
            self._forward(line)
        self._end()

    def _end(self) -> None:
        """Handle the end of the client's input. Pending responses are still delivered if they arrive soon."""
        with self._lock:
            connected = self._connected
            waiting = bool(self._waiting)
            self._client_left = connected
            self._later.put(None)
        if connected:
            leaving = threading.Timer(limits.MCP_DRAIN_MS / 1000 if waiting else 0, self._hang_up)
            leaving.daemon = True
            leaving.start()

    def _hang_up(self) -> None:
        with suppress(OSError):
            self._connection.socket.shutdown(socket.SHUT_RDWR)

    def _forward(self, line: bytes) -> None:
        messages = [(_read_head(message), message) for message in _split_batch(line)]
        with self._lock:
            if self._connected and any(head.method in _USES_FACTS for head, _ in messages) and self._may_leave():
                self._connected = False
                self._hang_up()
            if not self._connected:
                self._later.put(line)
                return
            for head, message in messages:
                if head.method == "notifications/initialized" or (head.method == "initialize" and message is line):
                    self._greeting.append(message)
                if head.id is not None and head.method is not None:
                    self._waiting[head.id] = head.method, message
        # If sending fails, the request stays pending. The other thread handles it once it detects the disconnect.
        with suppress(WebSocketException, OSError):
            self._connection.send(line, text=True)

    def _may_leave(self) -> bool:
        """Check whether to disconnect now. Stay connected if a pending call's result would be lost."""
        return self._must_leave() and all(_is_repeatable(*request) for request in self._waiting.values())

    def _mark_answered(self, answer: bytes) -> str | int | None:
        """Mark the requests that a response line completes, and return the id of the first."""
        numbers = [
            head.id for head in map(_read_head, _split_batch(answer)) if head.method is None and head.id is not None
        ]
        with self._lock:
            for number in numbers:
                self._waiting.pop(number, None)
        return numbers[0] if numbers else None

    def _hand_over(self, *, answered: bool) -> HandedOverLines:
        """Return the lines to replay to the next server. Pending writes get an error, as their outcome is unknown."""
        with self._lock:
            self._connected = False
            replay = list(self._greeting)
            for number, (method, line) in self._waiting.items():
                if method == "initialize":
                    continue
                if _is_repeatable(method, line):
                    replay.append(line)
                else:
                    write_all(self._outgoing, _build_unknown_outcome(number) + b"\n")
            is_initialized = all(method != "initialize" for method, _ in self._waiting.values())
        return HandedOverLines(replay, self._later, answered=bool(self._greeting) and (answered or is_initialized))


def connect_to_node(node: NodeAddress, settings: Settings, environ: Mapping[str, str]) -> ClientConnection | None:
    """Connect to a server on this machine. Return None if it does not respond."""
    query = {
        "tools": ",".join(settings.mcp_tools),
        "tool_names": settings.mcp_tool_names,
        "result_tokens": str(settings.mcp_result_tokens),
        "structured": settings.mcp_structured,
    }
    headers = {"authorization": f"Bearer {node.secret}", CONNECTION_HEADER: format_header(identify_stdio())}
    headers[FOLDER] = quote(str(find_client_folder(environ) or get_current_folder()))
    if settings.project is not None:
        headers[PROJECT] = quote(settings.project)
    if settings.agent is not None:
        headers[AGENT] = settings.agent
    address = f"{node.url.replace('http', 'ws', 1)}/mcp?{urlencode(query)}"
    try:
        return connect(
            address,
            additional_headers=headers,
            subprotocols=[Subprotocol("mcp")],
            compression=None,
            proxy=None,
            open_timeout=MCP_ATTACH_SECONDS,
            max_size=limits.MCP_LINE_BYTES_MAX,
        )
    except WebSocketException, OSError:
        return None


def _split_batch(line: bytes) -> list[bytes]:
    """Return the messages of a batch, or else the line itself. After a hand-over, each is answered separately."""
    try:
        parts = _decode_batch(line)
    except msgspec.DecodeError, RecursionError:
        return [line]
    return [bytes(part) for part in parts] if len(parts) <= limits.MCP_CALLS_MAX else [line]


def _read_head(message: bytes) -> _Head:
    try:
        return _decode(message)
    except msgspec.DecodeError, RecursionError:
        return _Head()  # the receiver reports the invalid message


def _is_repeatable(method: str, line: bytes) -> bool:
    return method.startswith(_REPEATABLE) or _read_tool_name(line) in READING_TOOLS


def _read_tool_name(line: bytes) -> str | None:
    try:
        return _decode_call(line).params.name.replace(".", "_")
    except msgspec.DecodeError:
        return None


def _build_unknown_outcome(number: str | int) -> bytes:
    message = (
        "unavailable: the server stopped during this call, which may have taken effect — check before calling again"
    )
    result = {"content": [{"type": "text", "text": message}], "isError": True, "resultType": "complete"}
    return msgspec.json.encode({"jsonrpc": "2.0", "id": number, "result": result})
