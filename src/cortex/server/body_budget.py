"""A limit on the total memory used by incoming request bodies and WebSocket messages."""

from typing import ClassVar, Self

from starlette.types import Message, Receive

from cortex.base import limits
from cortex.errors import Unavailable

# The total size of all bodies that are still arriving. It fits two of maximum size, plus smaller ones. A body of up to
# one block is always accepted.
HTTP_ARRIVING_BYTES_MAX = 3 * limits.HTTP_BODY_BYTES_MAX


class BodyBudget:
    """A context manager that charges one incoming body against the budget. Use it on one event loop."""

    _all_bytes: ClassVar[int] = 0

    def __init__(self) -> None:
        self.size = 0
        self._parts: list[bytes] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.release()

    def add(self, part: bytes) -> None:
        """Buffer one more chunk. Raises Unavailable if the body is large and the budget is used up."""
        self._parts.append(part)
        self.count(len(part))

    def count(self, size: int) -> None:
        """Charge bytes that are buffered elsewhere against the budget. Raises like `add`."""
        self.size += size
        BodyBudget._all_bytes += size
        # A body may not be larger than the space it leaves free, so there is always room for a smaller one.
        free = HTTP_ARRIVING_BYTES_MAX - BodyBudget._all_bytes
        if self.size > max(free, limits.HTTP_BLOCK_BYTES):
            raise Unavailable("too many large requests are arriving at once", "send it again", retry_after_ms=1_000)

    def take(self) -> bytes:
        """Return the buffered body. Its size stays charged until the context exits."""
        body = b"".join(self._parts)
        self._parts.clear()
        return body

    def release(self) -> None:
        BodyBudget._all_bytes -= self.size
        self.size = 0


def replay_first(first: Message, receive: Receive) -> Receive:
    pending = [first]

    async def receive_replayed() -> Message:
        return pending.pop() if pending else await receive()

    return receive_replayed
