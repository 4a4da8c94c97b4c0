"""The body of a request: JSON, not compressed, and no longer than is read."""

from collections.abc import Mapping

from starlette.types import Receive

from cortex.base import limits
from cortex.errors import Invalid, TooLarge
from cortex.server.body_budget import BodyBudget
from cortex.server.problems import HttpError


async def read(headers: Mapping[str, str], receive: Receive) -> bytes:
    """All of the body. Raises TooLarge as soon as it is known to be, Unavailable, HttpError for what is not JSON."""
    if length := headers.get("content-length"):
        # A server before us made sure that it is a number.
        _check(int(length))
    if (coding := headers.get("content-encoding", "identity").strip().lower()) != "identity":
        # Little that is sent may become very much: nothing is unpacked for strangers.
        raise HttpError(
            f"the body is compressed ({coding[:60]!r})", "send it as it is", status=415, accept_encoding="identity"
        )
    first = await _part(receive)
    if first[1] or first[0]:
        _check_type(headers.get("content-type"))
    if not first[1]:
        return first[0]
    with BodyBudget() as body:
        part, more = first
        body.add(part)
        while more:
            part, more = await _part(receive)
            body.add(part)
            _check(body.size)
        return body.take()


async def _part(receive: Receive) -> tuple[bytes, bool]:
    message = await receive()
    if message["type"] != "http.request":
        raise Invalid("the client went away before its request was whole", "send it again")
    return message.get("body", b""), message.get("more_body", False)


def _check(size: int) -> None:
    if size > limits.HTTP_BODY_BYTES_MAX:
        raise TooLarge(f"the body has more than {limits.HTTP_BODY_BYTES_MAX} bytes", "send it in parts")


def _check_type(given: str | None) -> None:
    kind, _, parameters = (given or "application/json").partition(";")
    charset = parameters.replace(" ", "").replace('"', "").lower()
    if kind.strip().lower() == "application/json" and charset in {"", "charset=utf-8"}:
        return
    raise HttpError(
        f"the body is {str(given)[:60]!r}",
        "send `Content-Type: application/json`",
        status=415,
        accept="application/json",
    )
