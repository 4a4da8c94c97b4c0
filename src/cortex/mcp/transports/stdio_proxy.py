"""A server of one client that opens no file: it passes messages on to the node that serves the file already.

So several editors cost one embedder and one cache. Neither the SDK nor the database is loaded. When the node goes away
the client keeps its server: whoever called this goes on with the file itself.
"""

import queue
import socket
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote, urlencode

import msgspec
from msgspec import Struct
from websockets.exceptions import WebSocketException
from websockets.sync.client import ClientConnection, connect
from websockets.typing import Subprotocol

from cortex.base import limits
from cortex.base.system.http_post import is_here
from cortex.base.system.invocation import current_folder
from cortex.client.certificates import ssl_context
from cortex.client.headers import former_projects_header
from cortex.errors import TooLarge
from cortex.mcp import initialize
from cortex.mcp.client_folder import client_folder
from cortex.mcp.connection import CONNECTION_HEADER, KEEP_HEADER, format_header, identify_stdio
from cortex.mcp.reading_tools import READING_TOOLS
from cortex.mcp.transports.descriptors import LineSource, write_all
from cortex.memory.activity import keeping
from cortex.memory.activity.client_names import name_client
from cortex.memory.activity.record import ActivityRecord
from cortex.server.headers import AGENT, FOLDER, PROJECT
from cortex.server.node_file import NodeAddress
from cortex.settings import Settings, project_detection

# How long a server that was started for one client waits for a node: the first one there waits until the SDK is loaded.
MCP_ATTACH_SECONDS = 30
MCP_ATTACH_PAUSE_SECONDS = 0.2

# Requests that may be made again where nobody knows whether they were answered: they change nothing.
_REPEATABLE = ("tools/list", "resources/", "prompts/", "ping", "completion/", "logging/", "server/", "subscriptions/")
_USES_FACTS = ("tools/call", "resources/read", "prompts/get")

_TOO_LONG = b'{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"the line is too long"}}\n'


class _Head(Struct, frozen=True):
    """What says where a message belongs."""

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
    """The lines of a client that was served elsewhere before: first what has to be said again, then what comes.

    `answered` says that the first of them has its answer.
    """

    def __init__(
        self, again: list[bytes], coming: "queue.SimpleQueue[bytes | None]", gone: threading.Event, *, answered: bool
    ) -> None:
        self.answered = answered
        self._gone = gone
        self._again = again
        self._coming = coming

    def next(self) -> bytes | None:
        """The next line; None at the end."""
        return self._again.pop(0) if self._again else self._coming.get()

    def left(self, seconds: float) -> bool:
        return self._gone.wait(seconds)


class StdioProxy:
    """One client on two descriptors, and a connection to the node. Once `must_leave`, the next call ends that."""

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
        # By id: the method and the line of each request that has no answer yet.
        self._waiting: dict[str | int, tuple[str, bytes]] = {}
        self._greeting: list[bytes] = []
        self._later: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        # Set when the client writes no more, whoever serves it by then.
        self._gone = threading.Event()

    def serve(self, first: bytes, *, answered: bool) -> HandedOverLines | None:
        """Pass messages on until the client goes (None) or the node does: then the lines that are left to serve."""
        opening = _head(first).id if answered else None
        self._pass_on(first)
        threading.Thread(target=self._read, name="cortex-mcp-in", daemon=True).start()
        try:
            for text in self._connection:
                answer = text.encode() if isinstance(text, str) else text
                number = self._settle(answer)
                if opening is not None and number == opening:
                    opening = None  # the client has this one already
                else:
                    write_all(self._outgoing, answer + b"\n")
                if self._client_left and not self._waiting:
                    return None
        except WebSocketException:
            pass  # as the end of the loop: the node is gone
        if opening is not None and not self._greeting:
            self._settle(initialize.reply(opening))  # a `server/discover` that the client has its answer to
        return None if self._client_left else self._hand_over(answered=answered)

    def _read(self) -> None:
        """On a thread of its own, which the end of the process ends: a read cannot be called off."""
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
            self._pass_on(line)
        self._end()

    def _end(self) -> None:
        """The client said its last. It gets the answers that it waits for, if they come soon."""
        with self._lock:
            connected, waiting = self._connected, bool(self._waiting)
            self._client_left = connected
            self._later.put(None)
        self._gone.set()
        if connected:
            leaving = threading.Timer(limits.MCP_DRAIN_MS / 1000 if waiting else 0, self._hang_up)
            leaving.daemon = True
            leaving.start()

    def _hang_up(self) -> None:
        with suppress(OSError):
            self._connection.socket.shutdown(socket.SHUT_RDWR)

    def _pass_on(self, line: bytes) -> None:
        messages = [(_head(message), message) for message in _messages(line)]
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
        # What cannot be sent stays among what waits, and is seen to when the other thread finds the node gone.
        with suppress(WebSocketException, OSError):
            self._connection.send(line, text=True)

    def _may_leave(self) -> bool:
        """Not while a call is under way whose result would be lost."""
        return self._must_leave() and all(_is_repeatable(*request) for request in self._waiting.values())

    def _settle(self, answer: bytes) -> str | int | None:
        """Note which requests a line answers, and return the id of the first."""
        numbers = [head.id for head in map(_head, _messages(answer)) if head.method is None and head.id is not None]
        with self._lock:
            for number in numbers:
                self._waiting.pop(number, None)
        return numbers[0] if numbers else None

    def _hand_over(self, *, answered: bool) -> HandedOverLines:
        """What the next server has to hear. Calls under way are answered: whether they were done is not known."""
        with self._lock:
            self._connected = False
            again = list(self._greeting)
            for number, (method, line) in self._waiting.items():
                if method == "initialize":
                    continue
                if _is_repeatable(method, line):
                    again.append(line)
                else:
                    write_all(self._outgoing, _unknown(number) + b"\n")
            begun = all(method != "initialize" for method, _ in self._waiting.values())
        return HandedOverLines(again, self._later, self._gone, answered=bool(self._greeting) and (answered or begun))


def connection_to(
    there: NodeAddress, settings: Settings, environ: Mapping[str, str], client: LineSource, client_name: str = ""
) -> ClientConnection | None:
    """A connection to a node, for a client that was started here; None where it does not answer."""
    asked = {
        "tools": ",".join(settings.mcp_tools),
        "tool_names": settings.mcp_tool_names,
        "result_tokens": str(settings.mcp_result_tokens),
        "structured": settings.mcp_structured,
    }
    headers = {"authorization": f"Bearer {there.secret}", CONNECTION_HEADER: format_header(identify_stdio())}
    folder = client_folder(environ) or current_folder()
    if settings.project is not None or settings.url is not None:
        # A node elsewhere cannot look into a folder of this machine.
        project = settings.project or project_detection.detect(
            folder, home=project_detection.user_home(environ) or Path("/")
        )
        headers[PROJECT] = quote(project)
        headers |= former_projects_header(settings, folder)
        # Nor can it see this machine's marks of --no-keep.
        names = {name_client(settings.agent or client_name, given) for given in (client_name, "")}
        if settings.url and not all(keeping.is_kept(ActivityRecord.locate(settings), one, project) for one in names):
            headers[KEEP_HEADER] = "off"
    if settings.url is None:
        headers[FOLDER] = quote(str(folder))
    if settings.agent is not None:
        headers[AGENT] = settings.agent
    address = f"{there.url.replace('http', 'ws', 1)}/mcp?{urlencode(asked)}"
    ends = time.monotonic() + MCP_ATTACH_SECONDS
    while (connection := _connection(address, headers, settings)) is None:
        # One that is named may be starting anew; one that was found by its file is there, or is not.
        if settings.url is None or time.monotonic() > ends or client.left(MCP_ATTACH_PAUSE_SECONDS):
            return None
    return connection


def _connection(address: str, headers: Mapping[str, str], settings: Settings) -> ClientConnection | None:
    authorities = ssl_context(settings.url_ca) if address.lower().startswith("wss:") else None
    try:
        return connect(
            address,
            ssl=authorities,
            additional_headers=headers,
            subprotocols=[Subprotocol("mcp")],
            compression=None,
            # What never leaves the machine goes through no proxy.
            proxy=None if settings.url is None or is_here(settings.url) else True,
            open_timeout=MCP_ATTACH_SECONDS,
            max_size=limits.MCP_LINE_BYTES_MAX,
        )
    except (WebSocketException, OSError):
        return None


def _messages(line: bytes) -> list[bytes]:
    """The messages of a batch, else the line itself. After a hand-over each of them is answered alone."""
    try:
        parts = _decode_batch(line)
    except (msgspec.DecodeError, RecursionError):
        return [line]
    return [bytes(part) for part in parts] if len(parts) <= limits.MCP_CALLS_MAX else [line]


def _head(message: bytes) -> _Head:
    try:
        return _decode(message)
    except (msgspec.DecodeError, RecursionError):
        return _Head()  # whoever gets it says what it makes of it


def _is_repeatable(method: str, line: bytes) -> bool:
    return method.startswith(_REPEATABLE) or _tool(line) in READING_TOOLS


def _tool(line: bytes) -> str | None:
    """The tool that a call names; None for any other message."""
    try:
        return _decode_call(line).params.name.replace(".", "_")
    except msgspec.DecodeError:
        return None


def _unknown(number: str | int) -> bytes:
    said = "unavailable: the node went away during this call, and may have done it — look before you call again"
    result = {"content": [{"type": "text", "text": said}], "isError": True, "resultType": "complete"}
    return msgspec.json.encode({"jsonrpc": "2.0", "id": number, "result": result})
