"""JSON-RPC messages as bytes: read with a word for whoever sent what is none, and written."""

import json
import re

import msgspec
from mcp.types import (
    INVALID_REQUEST,
    PARSE_ERROR,
    ErrorData,
    JSONRPCError,
    JSONRPCMessage,
    JSONRPCNotification,
    JSONRPCRequest,
    JSONRPCResponse,
    RequestId,
    jsonrpc_message_adapter,
)

from cortex.errors import Conflict, CortexError

# One that has two bytes on the way takes two hundred in memory. A full batch has some 100,000.
MCP_VALUES_MAX = 1 << 18

# What is sent to a client: a message, or the answers to a batch.
Outgoing = JSONRPCMessage | list[JSONRPCMessage]
ANSWERS = (JSONRPCResponse, JSONRPCError, list)

# A text in JSON. It matches whatever begins like one, so that nothing is read twice.
_TEXT = re.compile(rb'"(?:[^"\\]++|\\.|(?!))*+"?', re.DOTALL)


class NotAMessage(Exception):
    """Bytes that are no message. `answer` is what their sender is told."""

    def __init__(self, code: int, found: str, request_id: RequestId | None = None) -> None:
        super().__init__(found)
        self.answer = JSONRPCError(jsonrpc="2.0", id=request_id, error=ErrorData(code=code, message=found))


class _Head(msgspec.Struct):
    """What is read of a message that is refused as it is."""

    id: str | int | None = None


def check(data: bytes) -> None:
    """Raise NotAMessage for what has so many values that it would take far more memory than it has bytes."""
    # Commas and brackets in texts count as well at first, which is quick and nearly always enough.
    if _values(data) <= MCP_VALUES_MAX:
        return
    # Half of the texts may be keys. Where there are more, what is left has too many commas all the same.
    if _values(_TEXT.sub(b"", data, 2 * MCP_VALUES_MAX)) <= MCP_VALUES_MAX:
        return
    try:
        request_id = msgspec.json.decode(data, type=_Head).id
    except (msgspec.DecodeError, RecursionError):
        request_id = None
    told = f"the message has more than {MCP_VALUES_MAX} values: send less at a time"
    raise NotAMessage(INVALID_REQUEST, told, request_id)


def _values(data: bytes) -> int:
    return data.count(b",") + data.count(b"[") + data.count(b"{")


def read(data: bytes) -> JSONRPCMessage:
    """The message in `data`. Raises NotAMessage."""
    check(data)
    try:
        message: JSONRPCMessage = jsonrpc_message_adapter.validate_json(data, by_name=False)
    except ValueError:
        raise _complaint(data) from None
    if isinstance(message, JSONRPCNotification) and "id" in json.loads(data):
        # The adapter takes a request whose id is no text and no integer for a notification, which nobody answers.
        raise NotAMessage(INVALID_REQUEST, "the id is neither text nor an integer")
    return message


def refusal(error: CortexError, message: JSONRPCMessage | None = None) -> JSONRPCError:
    """What a client is told whose message is not taken in."""
    request_id = message.id if isinstance(message, JSONRPCRequest) else None
    return JSONRPCError(jsonrpc="2.0", id=request_id, error=ErrorData(code=INVALID_REQUEST, message=error_text(error)))


def id_in_use(request_id: RequestId) -> Conflict:
    """The error for a request whose id is that of an unanswered one."""
    return Conflict(f"a request with the id {request_id!r} is under way", "give every request its own id")


def cancellation(request_id: RequestId) -> JSONRPCError:
    """The answer to a cancelled request, where one is needed: over HTTP, and in a batch."""
    return JSONRPCError(jsonrpc="2.0", id=request_id, error=ErrorData(code=-32800, message="Request cancelled"))


def error_text(error: CortexError) -> str:
    """An error as one line: `kind: what was found — what to do`."""
    hint = f" — {error.hint}" if error.hint else ""
    if error.retry_after_ms is not None:
        hint += f" (in {error.retry_after_ms} ms)"
    return " ".join(f"{error.kind}: {error.message}{hint}".split())


def encode(message: Outgoing) -> bytes:
    """A message as JSON on one line."""
    if isinstance(message, list):
        return b"[" + b",".join(map(encode, message)) + b"]"
    return message.model_dump_json(by_alias=True, exclude_unset=True).encode()


def _complaint(data: bytes) -> NotAMessage:
    """Whom to answer about what is no message, and what to say."""
    try:
        found = json.loads(data)
    except (ValueError, RecursionError):
        return NotAMessage(PARSE_ERROR, "this is not JSON")
    request_id = found.get("id") if isinstance(found, dict) and "method" in found else None
    known = request_id if isinstance(request_id, str) or type(request_id) is int else None
    if not _is_text(found):
        return NotAMessage(INVALID_REQUEST, "this holds a lone surrogate", known if _is_text(known) else None)
    return NotAMessage(INVALID_REQUEST, "this is not a JSON-RPC 2.0 message", known)


def _is_text(found: object) -> bool:
    """Whether UTF-8 can hold every text in plain data; JSON's escapes can name lone surrogates."""
    try:
        json.dumps(found, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return False
    return True
