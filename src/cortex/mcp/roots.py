"""Requests for a client's roots in protocol version 2026-07-28, where a server cannot send requests.

The server responds with `input_required`, and the client repeats the call with its roots. The roots apply to that call
only, because this version has no notification for changed roots.
"""

from typing import Any

from mcp.server.context import ServerRequestContext
from mcp.types import InputRequiredResult, ListRootsRequest
from mcp.types.version import MODERN_PROTOCOL_VERSIONS

_KEY = "roots"
# Resource requests name their own project or fact. Other methods do not allow an `input_required` response.
_METHODS = frozenset({"tools/call", "prompts/get"})


class RootsNeeded(Exception):
    """The request cannot run until the client has sent its roots. Nothing has been done yet."""


def ask_for_roots() -> InputRequiredResult:
    return InputRequiredResult(input_requests={_KEY: ListRootsRequest()}, request_state=_KEY)


def sends_roots_with_requests(calling: ServerRequestContext[Any, Any]) -> bool:
    capabilities = calling.session.client_capabilities
    has_roots = capabilities is not None and capabilities.roots is not None
    return has_roots and calling.protocol_version in MODERN_PROTOCOL_VERSIONS


def request_roots(calling: ServerRequestContext[Any, Any]) -> list[str] | None:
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
