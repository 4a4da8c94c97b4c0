"""JSON-RPC batches, which only protocol version 2025-03-26 supports."""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import msgspec
from mcp.types import INVALID_REQUEST, PARSE_ERROR, JSONRPCMessage, JSONRPCRequest, RequestId

from cortex.errors import CortexError, Invalid, RateLimited
from cortex.mcp import jsonrpc

BATCH_VERSION = "2025-03-26"
MCP_BATCH_MESSAGES_MAX = 100

SendAnswers = Callable[[list[JSONRPCMessage]], Awaitable[None]]

_LIST = re.compile(rb"\s*\[")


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
        self.answers.append(jsonrpc.build_error_response(error, request))


def read_message_or_batch(data: bytes) -> JSONRPCMessage | MessageBatch:
    """Parse a message or a batch. Raises NotAMessage. In a batch, an invalid message does not fail the others."""
    if not _LIST.match(data):
        return jsonrpc.read(data)
    jsonrpc.check(data)
    try:
        parts = msgspec.json.decode(data, type=list[msgspec.Raw])
    except msgspec.DecodeError, RecursionError:
        raise jsonrpc.NotAMessage(PARSE_ERROR, "the message is not valid JSON") from None
    if not 0 < len(parts) <= MCP_BATCH_MESSAGES_MAX:
        problem = f"the batch has {len(parts)} messages: send 1 to {MCP_BATCH_MESSAGES_MAX}"
        raise jsonrpc.NotAMessage(INVALID_REQUEST, problem)
    batch = MessageBatch()
    for part in parts:
        try:
            _add(batch, jsonrpc.read(bytes(part)))
        except jsonrpc.NotAMessage as error:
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


def refuse_all(error: CortexError, sent: JSONRPCMessage | MessageBatch | None) -> jsonrpc.Outgoing:
    if not isinstance(sent, MessageBatch):
        return jsonrpc.build_error_response(error, sent)
    for request_id in sent.request_ids:
        sent.refuse(request_id, error)
    return sent.answers or jsonrpc.build_error_response(error)


def _add(batch: MessageBatch, message: JSONRPCMessage) -> None:
    if isinstance(message, JSONRPCRequest) and message.method == "initialize":
        batch.answers.append(
            jsonrpc.build_error_response(Invalid("initialize cannot be part of a batch", "send it alone"), message)
        )
    elif isinstance(message, JSONRPCRequest) and message.id in batch.request_ids:
        batch.answers.append(jsonrpc.build_error_response(jsonrpc.make_id_in_use_error(message.id), message))
    else:
        batch.messages.append(message)
