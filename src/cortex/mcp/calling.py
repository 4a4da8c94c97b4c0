"""A request as its handler sees it, whether the SDK dispatched it or `transports/direct_calls.py` did."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from cortex.errors import CortexError
from cortex.mcp.initialize import ClientInfo

if TYPE_CHECKING:
    from mcp.server.context import ServerRequestContext

_INVALID_PARAMS = -32602
_INTERNAL_ERROR = -32603

# Takes the progress, its total and a message.
ReportProgress = Callable[[int, int | None, str], Awaitable[None]]


@dataclass(slots=True)
class Calling:
    """One request, and the ways to reach its client while it runs."""

    client: ClientInfo
    method: str
    params: Mapping[str, Any]
    # The network message that carried the request, if there is one.
    request: Any
    # Returns the URIs of the client's roots. Raises ValueError if the client sends an error or a malformed response.
    list_roots: Callable[[], Awaitable[list[str]]]
    # None unless the client asked for progress.
    report_progress: ReportProgress | None
    sdk_context: ServerRequestContext[Any, Any] | None = None


class EncodedResponse(bytes):
    """The encoded response to a request, unlike the other messages that are sent while it runs."""


class ProtocolError(Exception):
    """A failure that is sent as a JSON-RPC error, instead of a tool's error result."""

    def __init__(self, message: str, code: int = _INVALID_PARAMS) -> None:
        super().__init__(message)
        self.code = code


def to_protocol_error(error: CortexError) -> ProtocolError:
    """Convert an error to a protocol error. Unlike tools, resources and prompts have no error results."""
    is_server_fault = error.kind in {"internal", "corrupt", "unavailable"}
    return ProtocolError(format_error(error), _INTERNAL_ERROR if is_server_fault else _INVALID_PARAMS)


def format_error(error: CortexError) -> str:
    hint = f" — {error.hint}" if error.hint else ""
    if error.retry_after_ms is not None:
        hint += f" (retry in {error.retry_after_ms} ms)"
    return " ".join(f"{error.kind}: {error.message}{hint}".split())
