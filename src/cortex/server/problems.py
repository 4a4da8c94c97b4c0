"""Errors as problem details (RFC 9457), with the stable kind of each."""

import msgspec
from starlette.responses import Response
from starlette.types import Scope

from cortex.base.protocol import PROTOCOL
from cortex.errors import Corrupt, CortexError, Invalid, TooLarge, Unauthenticated, by_kind
from cortex.server.request_info import request_info

MEDIA_TYPE = "application/problem+json"

# The HTTP status for each error kind. A kind that is not listed uses the status of its parent kind.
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
    """An HTTP-level rejection that happens before an operation is chosen, with its own status code."""

    def __init__(self, message: str, hint: str = "", *, status: int = 400, **headers: str) -> None:
        super().__init__(message, hint)
        self.status = status
        self.headers = headers


class CorruptUpload(Corrupt):
    """An uploaded file is damaged. This is the client's error, not the server's."""

    status = 422


def get_http_status(error: CortexError) -> int:
    if isinstance(error, HttpError | CorruptUpload):
        return error.status
    if error.reason == "protocol_mismatch":
        return 400  # the server is healthy, and no retry can succeed
    return by_kind(STATUSES, type(error))


def encode_problem(error: CortexError, status: int | None = None) -> bytes:
    problem: dict[str, object] = {
        "type": f"urn:cortex:error:{error.kind}",
        "title": error.kind.replace("_", " "),
        "status": status or get_http_status(error),
        "detail": error.message,
        "kind": error.kind,
        "hint": error.hint,
        "protocol": PROTOCOL,
    }
    if error.retry_after_ms is not None:
        problem["retry_after_ms"] = error.retry_after_ms
    if error.reason is not None:
        problem["reason"] = error.reason
    return msgspec.json.encode(problem)


def build_error_headers(error: CortexError) -> dict[str, str]:
    headers = {}
    if isinstance(error, Unauthenticated):
        headers["www-authenticate"] = 'Bearer realm="cortex"'
    if error.retry_after_ms is not None:
        headers["retry-after"] = str(-(-error.retry_after_ms // 1_000))
    if isinstance(error, TooLarge):
        # Close the connection, because the rest of the oversized body will not be read.
        headers["connection"] = "close"
    return headers


def build_response(scope: Scope, error: CortexError, status: int | None = None) -> Response:
    request_info(scope).error = error.kind
    headers = {"cache-control": "no-store", "x-content-type-options": "nosniff", **build_error_headers(error)}
    if isinstance(error, HttpError):
        headers |= {name.replace("_", "-"): value for name, value in error.headers.items()}
    return Response(encode_problem(error, status), status or get_http_status(error), headers, MEDIA_TYPE)
