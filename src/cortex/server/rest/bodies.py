"""Reading of request bodies, which must be uncompressed JSON within the size limit."""

from collections.abc import Mapping

from starlette.types import Receive

from cortex.base import limits
from cortex.errors import Invalid, TooLarge
from cortex.server.body_budget import BodyBudget
from cortex.server.problems import HttpError


async def read(headers: Mapping[str, str], receive: Receive) -> bytes:
    """Read the whole body. Raises TooLarge as early as possible, Unavailable, or HttpError if it is not JSON."""
    if length := headers.get("content-length"):
        # The HTTP server has already checked that this is a number.
        _check_size(int(length))
    if (coding := headers.get("content-encoding", "identity").strip().lower()) != "identity":
        # Compressed bodies are refused, because a small one can expand enormously.
        raise HttpError(
            f"unsupported Content-Encoding {coding[:60]!r}",
            "send the body uncompressed",
            status=415,
            accept_encoding="identity",
        )
    first = await _receive_chunk(receive)
    if first[1] or first[0]:
        _check_type(headers.get("content-type"))
    if not first[1]:
        return first[0]
    with BodyBudget() as body:
        part, more = first
        body.add(part)
        while more:
            part, more = await _receive_chunk(receive)
            body.add(part)
            _check_size(body.size)
        return body.take()


async def _receive_chunk(receive: Receive) -> tuple[bytes, bool]:
    message = await receive()
    if message["type"] != "http.request":
        raise Invalid("the client disconnected before the request was complete", "send it again")
    return message.get("body", b""), message.get("more_body", False)


def _check_size(size: int) -> None:
    if size > limits.HTTP_BODY_BYTES_MAX:
        raise TooLarge(f"the body has more than {limits.HTTP_BODY_BYTES_MAX} bytes", "split it into several requests")


def _check_type(content_type: str | None) -> None:
    kind, _, parameters = (content_type or "application/json").partition(";")
    charset = parameters.replace(" ", "").replace('"', "").lower()
    if kind.strip().lower() == "application/json" and charset in {"", "charset=utf-8"}:
        return
    raise HttpError(
        f"unsupported Content-Type {str(content_type)[:60]!r}",
        "send `Content-Type: application/json`",
        status=415,
        accept="application/json",
    )
