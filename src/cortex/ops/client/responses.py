"""Decoding of the responses from a server's address, at which a proxy may answer instead of Cortex."""

from http import HTTPStatus
from typing import cast

import msgspec
from msgspec import Struct

from cortex.base.protocol import PROTOCOL, UNNUMBERED, make_mismatch_error
from cortex.base.version import __version__
from cortex.errors import BY_KIND, CortexError, Reason, TooLarge, Unavailable

# Everything that msgspec raises for malformed JSON.
JSON_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)

# A proxy may close the connection instead of refusing a body. It is unlikely to limit bodies to less than this.
UPLOAD_BYTES_MIN = 32 << 10
DROPPED_UPLOAD_HINT = "a proxy may have closed the connection because the request exceeds its size limit"

_GATEWAY_STATUSES = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
# The statuses of a refusal for the protocol. A server without a number finds fault with the route or the project.
_MISMATCH_STATUSES = (
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.NOT_FOUND,
    HTTPStatus.METHOD_NOT_ALLOWED,
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
)
_VERSION_HINT = "use the same version on both sides"


class Problem(Struct):
    kind: str
    detail: str
    hint: str = ""
    retry_after_ms: int | None = None
    reason: str | None = None  # a newer server may have more codes
    protocol: int = UNNUMBERED


# Built at import, because threads must not be first to analyse a type at the same time.
_PROBLEM_DECODER = msgspec.json.Decoder(Problem)


def decode_problem(body: bytes) -> Problem | None:
    """Decode the body of an error response. Return None if it is not from Cortex."""
    try:
        return _PROBLEM_DECODER.decode(body)
    except JSON_ERRORS:
        return None


def decode_error(status: int, body: bytes, place: str) -> CortexError:
    """Return the error for an unsuccessful response from `place`."""
    problem = decode_problem(body)
    if problem is None:
        return make_proxy_error(status, place)
    if problem.protocol != PROTOCOL and status in _MISMATCH_STATUSES:
        return make_mismatch_error("this machine", place, problem.protocol)
    if problem.kind not in BY_KIND:
        message = f"{place} reports an error that Cortex {__version__} does not know: {problem.detail}"
        return Unavailable(message, _VERSION_HINT, reason="outage")
    error = BY_KIND[problem.kind](problem.detail, problem.hint, problem.retry_after_ms)
    error.reason = cast("Reason | None", problem.reason)
    return error


def decode_result[T](status: int, body: bytes, kind: type[T], place: str) -> T:
    """Decode a response that should have a result. Raises Unavailable if it has none."""
    try:
        return msgspec.json.decode(body, type=kind)
    except JSON_ERRORS as error:
        if status >= HTTPStatus.MULTIPLE_CHOICES:
            raise decode_error(status, body, place) from None
        if not isinstance(error, msgspec.ValidationError):  # such as a login page
            raise make_proxy_error(status, place) from None
        raise Unavailable(
            f"cannot decode the response of {place} (status {status}) with Cortex {__version__}",
            f"{_VERSION_HINT}, and check that no proxy answers instead",
        ) from None


def decode_lines[T](lines: bytes | bytearray, kind: type[T]) -> list[T]:
    """Decode a server's export. Raises Unavailable if it is malformed."""
    try:
        return msgspec.json.Decoder(kind).decode_lines(lines)
    except JSON_ERRORS as error:
        raise Unavailable(f"cannot decode the server's export ({error})", _VERSION_HINT) from None


def make_proxy_error(status: int, place: str) -> CortexError:
    """Return the error for a response that is not from Cortex."""
    if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
        return TooLarge(
            f"the request exceeds the size limit of a proxy in front of {place} (status {status})",
            "raise that limit, which is `client_max_body_size` in nginx",
            reason="proxy_limit",
        )
    if status in _GATEWAY_STATUSES:
        message = f"the proxy in front of {place} got no response from Cortex (status {status})"
        hint = "check that the server is running, and whether the request took effect"
    elif HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.BAD_REQUEST:
        message = f"{place} redirects to another address (status {status})"
        hint = "use the URL that it redirects to; if that is a proxy's login page, exempt Cortex from the login"
    else:
        message = f"the response of {place} is not from Cortex (status {status}), so a proxy may have answered"
        hint = "check the URL, and that no proxy or gateway blocks the request or asks for a login"
    return Unavailable(message, hint, reason="outage")
