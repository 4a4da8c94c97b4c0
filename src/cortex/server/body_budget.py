"""What is held in memory of bodies and messages while they come, which all together take so much at most."""

from typing import ClassVar, Self

from starlette.types import Message, Receive

from cortex.base import limits
from cortex.errors import Unavailable

# What all bodies take that come at the same time in many parts: two of the largest and some more. Those of up to a
# block always may.
HTTP_ARRIVING_BYTES_MAX = 3 * limits.HTTP_BODY_BYTES_MAX


class BodyBudget:
    """One body on its way, for as long as the block lasts. To be used on one event loop."""

    _all_bytes: ClassVar[int] = 0

    def __init__(self) -> None:
        self.size = 0
        self._parts: list[bytes] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *told: object) -> None:
        self.forget()

    def add(self, part: bytes) -> None:
        """Hold one more part. Raises Unavailable for a large body where others take the room."""
        self._parts.append(part)
        self.count(len(part))

    def count(self, size: int) -> None:
        """Take the room of so many more bytes, which somebody else holds. Raises as `add` does."""
        self.size += size
        BodyBudget._all_bytes += size
        # None takes more than it leaves free: so however many are large, there is room for a smaller one.
        free = HTTP_ARRIVING_BYTES_MAX - BodyBudget._all_bytes
        if self.size > max(free, limits.HTTP_BLOCK_BYTES):
            raise Unavailable("too many large requests come at once", "send it again", retry_after_ms=1_000)

    def take(self) -> bytes:
        """All that came, which is whoever asks's from now on; its room is taken until the block ends."""
        whole = b"".join(self._parts)
        self._parts.clear()
        return whole

    def forget(self) -> None:
        """Give the room back."""
        BodyBudget._all_bytes -= self.size
        self.size = 0


def replay_first(first: Message, receive: Receive) -> Receive:
    """What gives once more a message that was taken from `receive` already, and then what else comes."""
    left = [first]

    async def receiving() -> Message:
        return left.pop() if left else await receive()

    return receiving
