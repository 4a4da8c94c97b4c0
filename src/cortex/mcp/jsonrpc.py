"""Encoding and decoding of JSON-RPC messages, with error responses for invalid input."""

import json
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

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
from cortex.errors import Conflict, CortexError, Invalid, RateLimited
from cortex.mcp.calling import EncodedResponse, format_error

# A two-byte JSON value takes 200 bytes in memory. A full batch of facts has about 100,000 values.
MCP_VALUES_MAX = 1 << 18

# One message, which may be encoded already, or the responses to a batch.
Outgoing = JSONRPCMessage | bytes | list[JSONRPCMessage]
ANSWERS = (JSONRPCResponse, JSONRPCError, EncodedResponse, list)

# A JSON string. It also matches an unclosed one, so that no input is scanned twice.
_TEXT = re.compile(rb'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)

BATCH_VERSION = "2025-03-26"
MCP_BATCH_MESSAGES_MAX = 100

SendAnswers = Callable[[list[JSONRPCMessage]], Awaitable[None]]

_LIST = re.compile(rb"\s*\[")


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


@dataclass
class MessageBatch:
    """The messages of a batch that remain to be served, and the responses so far, including errors."""

    messages: list[JSONRPCMessage] = field(default_factory=list)
    answers: list[JSONRPCMessage] = field(default_factory=list)

    @property
    def request_ids(self) -> list[RequestId]:
        return [message.id for message in self.messages if isinstance(message, JSONRPCRequest)]

    def refuse(self, request_id: RequestId, error: CortexError) -> None:
        request = next(each for each in self.messages if isinstance(each, JSONRPCRequest) and each.id == request_id)
        self.messages.remove(request)
        self.answers.append(build_error_response(error, request))


def read_message_or_batch(data: bytes) -> JSONRPCMessage | MessageBatch:
    """Parse a message or a batch. Raises NotAMessage. In a batch, an invalid message does not fail the others."""
    if not _LIST.match(data):
        return read(data)
    check(data)
    try:
        parts = msgspec.json.decode(data, type=list[msgspec.Raw])
    except msgspec.DecodeError, RecursionError:
        raise NotAMessage(PARSE_ERROR, "the message is not valid JSON") from None
    if not 0 < len(parts) <= MCP_BATCH_MESSAGES_MAX:
        problem = f"the batch has {len(parts)} messages: send 1 to {MCP_BATCH_MESSAGES_MAX}"
        raise NotAMessage(INVALID_REQUEST, problem)
    batch = MessageBatch()
    for part in parts:
        try:
            _add(batch, read(bytes(part)))
        except NotAMessage as error:
            batch.answers.append(error.answer)
    return batch


def apply_rate_limit(sent: object, admit: Callable[[], None]) -> None:
    """Count each request of a batch against its API key's rate limit. The first was counted on arrival."""
    if isinstance(sent, MessageBatch):
        for request_id in sent.request_ids[1:]:
            try:
                admit()
            except RateLimited as error:
                sent.refuse(request_id, error)


def refuse_all(error: CortexError, sent: JSONRPCMessage | MessageBatch | None) -> Outgoing:
    if not isinstance(sent, MessageBatch):
        return build_error_response(error, sent)
    for request_id in sent.request_ids:
        sent.refuse(request_id, error)
    return sent.answers or build_error_response(error)


def _add(batch: MessageBatch, message: JSONRPCMessage) -> None:
    if isinstance(message, JSONRPCRequest) and message.method == "initialize":
        batch.answers.append(
            build_error_response(Invalid("initialize cannot be part of a batch", "send it alone"), message)
        )
    elif isinstance(message, JSONRPCRequest) and message.id in batch.request_ids:
        batch.answers.append(build_error_response(make_id_in_use_error(message.id), message))
    else:
        batch.messages.append(message)
