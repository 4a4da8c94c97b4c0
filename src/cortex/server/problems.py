"""Errors as problem details (RFC 9457), with the stable kind of each."""

import msgspec
from starlette.responses import Response
from starlette.types import Scope

from cortex.errors import Corrupt, CortexError, Invalid, TooLarge, Unauthenticated, by_kind
from cortex.server.request_info import request_info

MEDIA_TYPE = "application/problem+json"

# By kind of error; a finer kind that is not listed goes by the kind that it refines.
STATUSES = {
    "invalid": 400,
    "unauthenticated": 401,
    "forbidden": 403,
    "not_found": 404,
    "conflict": 409,
    "too_large": 413,
    "rate_limited": 429,
    "corrupt": 500,
    "internal": 500,
    "unavailable": 503,
}


class HttpError(Invalid):
    """What HTTP itself refuses, before an operation is looked for. The status says more than the kind."""

    def __init__(self, message: str, hint: str = "", *, status: int = 400, **headers: str) -> None:
        super().__init__(message, hint)
        self.status = status
        self.headers = headers


class CorruptUpload(Corrupt):
    """A file that came with the request does not hold what it should, which is no fault of the node."""

    status = 422


def status_of(error: CortexError) -> int:
    """The HTTP status of an error."""
    if isinstance(error, HttpError | CorruptUpload):
        return error.status
    return by_kind(STATUSES, type(error))


def body_of(error: CortexError, status: int | None = None) -> bytes:
    """The problem as JSON."""
    problem: dict[str, object] = {
        "type": f"urn:cortex:error:{error.kind}",
        "title": error.kind.replace("_", " "),
        "status": status or status_of(error),
        "detail": error.message,
        "kind": error.kind,
        "hint": error.hint,
    }
    if error.retry_after_ms is not None:
        problem["retry_after_ms"] = error.retry_after_ms
    return msgspec.json.encode(problem)


def advice_headers(error: CortexError) -> dict[str, str]:
    """The headers that say what to do about an error."""
    headers = {}
    if isinstance(error, Unauthenticated):
        headers["www-authenticate"] = 'Bearer realm="cortex"'
    if error.retry_after_ms is not None:
        headers["retry-after"] = str(-(-error.retry_after_ms // 1_000))
    if isinstance(error, TooLarge):
        # Nobody reads the rest of what is too large.
        headers["connection"] = "close"
    return headers


def response(scope: Scope, error: CortexError, status: int | None = None) -> Response:
    """The answer to a request that failed, and a note of it. `status` is another one than usual."""
    request_info(scope).error = error.kind
    headers = {"cache-control": "no-store", "x-content-type-options": "nosniff", **advice_headers(error)}
    if isinstance(error, HttpError):
        headers |= {name.replace("_", "-"): value for name, value in error.headers.items()}
    return Response(body_of(error, status), status or status_of(error), headers, MEDIA_TYPE)
