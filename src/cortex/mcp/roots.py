"""Requests for a client's roots in protocol version 2026-07-28, where a server cannot send requests.

The server responds with `input_required`, and the client repeats the call with its roots. The roots apply to that call
only, because this version has no notification for changed roots.
"""

from typing import Any

from cortex.mcp.calling import Calling
from cortex.mcp.initialize import STATELESS_VERSION

_KEY = "roots"
# Resource requests name their own project or fact. Other methods do not allow an `input_required` response.
_METHODS = frozenset({"tools/call", "prompts/get"})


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
