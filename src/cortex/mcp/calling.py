"""A request as its handler sees it, whether the SDK dispatched it or `transports/direct_calls.py` did."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from cortex.errors import CortexError
from cortex.mcp.initialize import STATELESS_VERSION, ClientInfo

if TYPE_CHECKING:
    from mcp.server.context import ServerRequestContext

_INVALID_PARAMS = -32602
_INTERNAL_ERROR = -32603

# Takes the progress, its total and a message.
ReportProgress = Callable[[int, int | None, str], Awaitable[None]]

_KEY = "roots"
# Resource requests name their own project or fact. Other methods do not allow an `input_required` response.
_METHODS = frozenset({"tools/call", "prompts/get"})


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


# Requests for a client's roots in protocol version 2026-07-28, where a server cannot send requests. The server responds
# with `input_required`, and the client repeats the call with its roots. The roots apply to that call only, because this
# version has no notification for changed roots.


class RootsNeeded(Exception):
    """The request cannot run until the client has sent its roots. Nothing has been done yet."""


def ask_for_roots() -> dict[str, Any]:
    return {"resultType": "input_required", "inputRequests": {_KEY: {"method": "roots/list"}}, "requestState": _KEY}


def sends_roots_with_requests(calling: Calling) -> bool:
    return calling.client.has_roots and calling.client.version >= STATELESS_VERSION


def request_roots(calling: Calling) -> list[str] | None:
    """Return the root URIs that came with a request, or None if it needs none. Raises RootsNeeded."""
    if calling.method not in _METHODS:
        return None
    match calling.params:
        case {"inputResponses": {"roots": {"roots": list(roots)}}}:
            return [str(root["uri"]) for root in roots if isinstance(root, dict) and "uri" in root]
        case {"requestState": "roots"}:
            return []  # the client was asked, and sent none
        case {"arguments": {"project": str(project)}} if project.strip():
            return None
    raise RootsNeeded
