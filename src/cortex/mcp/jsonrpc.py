"""Encoding and decoding of JSON-RPC messages, with error responses for invalid input."""

import json
import re
from contextlib import suppress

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

from cortex.base.surrogates import replace_lone_surrogates
from cortex.errors import Conflict, CortexError
from cortex.mcp.calling import EncodedResponse, format_error

# A two-byte JSON value takes 200 bytes in memory. A full batch of facts has about 100,000 values.
MCP_VALUES_MAX = 1 << 18

# One message, which may be encoded already, or the responses to a batch.
Outgoing = JSONRPCMessage | bytes | list[JSONRPCMessage]
ANSWERS = (JSONRPCResponse, JSONRPCError, EncodedResponse, list)

# A JSON string. It also matches an unclosed one, so that no input is scanned twice.
_TEXT = re.compile(rb'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)


class NotAMessage(Exception):
    """Input that is not a valid message. `answer` is the error response for the sender."""

    def __init__(self, code: int, problem: str, request_id: RequestId | None = None) -> None:
        super().__init__(problem)
        self.answer = JSONRPCError(jsonrpc="2.0", id=request_id, error=ErrorData(code=code, message=problem))


class _Head(msgspec.Struct):
    """The only field that is read from a rejected message."""

    id: str | int | None = None


def check(data: bytes) -> None:
    """Raise NotAMessage if the input has so many values that parsing it would take too much memory."""
    # The first count includes commas and brackets inside strings. It is fast and almost always sufficient.
    if _count_values(data) <= MCP_VALUES_MAX:
        return
    # Up to half of the strings may be keys. If strings remain after this many, the value count is too high anyway.
    if _count_values(_TEXT.sub(b"", data, 2 * MCP_VALUES_MAX)) <= MCP_VALUES_MAX:
        return
    try:
        request_id = msgspec.json.decode(data, type=_Head).id
    except msgspec.DecodeError, RecursionError:
        request_id = None
    problem = f"the message has more than {MCP_VALUES_MAX} values: send less at a time"
    raise NotAMessage(INVALID_REQUEST, problem, request_id)


def _count_values(data: bytes) -> int:
    return data.count(b",") + data.count(b"[") + data.count(b"{")


def read(data: bytes) -> JSONRPCMessage:
    check(data)
    try:
        message: JSONRPCMessage = jsonrpc_message_adapter.validate_json(data, by_name=False)
    except ValueError:
        message = _repair_tool_call(data)
    if isinstance(message, JSONRPCNotification) and "id" in json.loads(data):
        # The adapter mistakes a request with an invalid id for a notification, which would never be answered.
        raise NotAMessage(INVALID_REQUEST, "the id must be a string or an integer")
    return message


def _repair_tool_call(data: bytes) -> JSONRPCRequest:
    """Accept a tool call whose only fault is half of a character. The client needs its id back unchanged."""
    with suppress(ValueError):
        call = jsonrpc_message_adapter.validate_json(replace_lone_surrogates(data), by_name=False)
        if isinstance(call, JSONRPCRequest) and call.method == "tools/call" and "\ufffd" not in str(call.id):
            return call
    raise _explain_invalid(data) from None


def build_error_response(error: CortexError, message: JSONRPCMessage | None = None) -> JSONRPCError:
    request_id = message.id if isinstance(message, JSONRPCRequest) else None
    return JSONRPCError(
        jsonrpc="2.0", id=request_id, error=ErrorData(code=INVALID_REQUEST, message=format_error(error))
    )


def make_id_in_use_error(request_id: RequestId) -> Conflict:
    return Conflict(f"a request with the id {request_id!r} is still in progress", "give every request its own id")


def build_cancelled_response(request_id: RequestId) -> JSONRPCError:
    """Return the response to a cancelled request. HTTP and batches require a response to every request."""
    return JSONRPCError(jsonrpc="2.0", id=request_id, error=ErrorData(code=-32800, message="Request cancelled"))


def encode(message: Outgoing) -> bytes:
    if isinstance(message, bytes):
        return message
    if isinstance(message, list):
        return b"[" + b",".join(map(encode, message)) + b"]"
    return message.model_dump_json(by_alias=True, exclude_unset=True).encode()


def _explain_invalid(data: bytes) -> NotAMessage:
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
        return NotAMessage(PARSE_ERROR, "the message is not valid JSON")
    request_id = document.get("id") if isinstance(document, dict) and "method" in document else None
    valid_id = request_id if isinstance(request_id, str) or type(request_id) is int else None
    if not _is_encodable(document):
        return NotAMessage(
            INVALID_REQUEST, "the message contains a lone surrogate", valid_id if _is_encodable(valid_id) else None
        )
    return NotAMessage(INVALID_REQUEST, "not a valid JSON-RPC 2.0 message", valid_id)


def _is_encodable(value: object) -> bool:
    """Check whether all strings in a value can be encoded as UTF-8. JSON escapes can produce lone surrogates."""
    try:
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return False
    return True
