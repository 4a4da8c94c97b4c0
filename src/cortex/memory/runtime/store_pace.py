"""Detection of callers that bulk-load facts one at a time."""

from collections.abc import Hashable

BURST_STORES = 50
STORES_PER_SECOND = 1
_CALLERS_MAX = 1_000


class StorePace:
    """A token bucket per caller. It holds BURST_STORES tokens and refills at STORES_PER_SECOND."""

    def __init__(self) -> None:
        self._buckets: dict[Hashable, tuple[float, float]] = {}

    def admit(self, caller: Hashable, seconds: float) -> bool:
        """Count a stored fact at clock time `seconds`. Return False if the caller is loading in bulk."""
        if len(self._buckets) >= _CALLERS_MAX and caller not in self._buckets:
            self._buckets.clear()
        tokens, last = self._buckets.get(caller, (BURST_STORES, seconds))
        tokens = min(BURST_STORES, tokens + max(0.0, seconds - last) * STORES_PER_SECOND)
        self._buckets[caller] = (tokens - 1 if tokens >= 1 else tokens, seconds)
        return tokens >= 1
