"""When to repeat a failed request, and how to split a refused one. The caller sends the requests."""

from collections import deque
from collections.abc import Hashable, Iterable, Iterator
from typing import NamedTuple

from cortex.base.providers.causes import ProviderError


class RetryPolicy(NamedTuple):
    """The limits on retries. Unless the provider names a pause, each is twice as long as the one before."""

    attempts: int
    first_pause_seconds: float
    pause_seconds_max: float
    repeats_drops: bool = True

    def choose_pause(self, error: ProviderError, attempt: int) -> float | None:
        """Return the seconds to wait after a failed attempt, counted from 1, or None to give up."""
        is_temporary = error.cause in {"rate_limit", "outage"} or (self.repeats_drops and error.cause == "dropped")
        if attempt >= self.attempts or not is_temporary:
            return None
        if error.pause_seconds is None:
            return min(self.first_pause_seconds * 2.0 ** (attempt - 1), self.pause_seconds_max)
        return error.pause_seconds if error.pause_seconds <= self.pause_seconds_max else None


NO_RETRIES = RetryPolicy(attempts=1, first_pause_seconds=0, pause_seconds_max=0)


class BatchSplitter[T: Hashable]:
    """Yields items in batches and in order, and yields a refused batch again in halves.

    `limits` has the largest batch that each item of a refused batch may join. A caller that stores it can continue the
    search later. `size_max` falls when a batch is too large, so that later batches are not refused too.
    """

    def __init__(self, items: Iterable[T], size_max: int, limits: dict[T, int] | None = None) -> None:
        self.size_max = size_max
        self._initial_size = size_max
        self._limits = {} if limits is None else limits
        self._pending = deque(items)
        self._batch: list[T] = []

    def __iter__(self) -> Iterator[list[T]]:
        while self._pending:
            self._batch = []
            size = self.size_max
            while self._pending:
                size = min(size, self._limits.get(self._pending[0], size))
                if self._batch and len(self._batch) >= size:
                    break
                self._batch.append(self._pending.popleft())
            yield self._batch

    def split(self, error: ProviderError) -> bool:
        """Queue the halves of the last batch. Raise `error` unless it is a refusal of content or size.

        Return False for a single item. The caller sets it aside, but only if the provider then accepts a test request.
        """
        if not error.is_refusal:
            raise error
        return self.halve(is_too_large=error.cause == "too_large")

    def halve(self, *, is_too_large: bool = False) -> bool:
        """Queue the halves of the last batch. Return False for a single item."""
        if len(self._batch) == 1:
            self.size_max = self._initial_size  # the item was at fault, and not the number of items
            return False
        half = (len(self._batch) + 1) // 2
        self._limits.update(dict.fromkeys(self._batch, half))
        if is_too_large:
            self.size_max = half
        self.repeat()
        return True

    def repeat(self) -> None:
        """Queue the last batch again."""
        self._pending.extendleft(reversed(self._batch))
