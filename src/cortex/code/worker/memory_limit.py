"""Keeps the worker within `code.memory_mb`, however many workspaces it has open."""

import time
from collections.abc import Callable

from cortex.base.system import process_memory
from cortex.code.residents import ResidentPool, ResidentSlot

# Background work stops at this fraction of the limit, so that it does not fill caches that must then be emptied.
BACKGROUND_SHARE = 0.85
# After this long without a job, caches are emptied in all but the workspace that was used last.
UNUSED_SECONDS = 600
# Caches in use are emptied at most this often, so that a workspace that needs more than the limit stays usable.
TRIM_SECONDS = 30


class MemoryLimit:
    """The memory limit, which is enforced by emptying the caches of open resources, least recently used first."""

    def __init__(self, measure_mb: Callable[[], float | None] = process_memory.measure_resident_mb) -> None:
        self.limit_mb = float("inf")
        self._measure_mb = measure_mb

    def make_room(self, residents: ResidentPool) -> bool:
        """Trim caches as needed, and return whether there is room for background work."""
        slots = residents.list_slots()
        now = time.monotonic()
        for slot in reversed(slots):
            may_trim = slot.trimmed_at < min(slot.used_at, now - TRIM_SECONDS)
            is_unused = slot is not slots[0] and now - slot.used_at > UNUSED_SECONDS
            if may_trim and (is_unused or self._exceeds(1)):
                _trim(slot, in_use=slot is slots[0])
        return not self._exceeds(BACKGROUND_SHARE)

    def measure_room_mb(self) -> float:
        return self.limit_mb - (self._measure_mb() or 0)

    def _exceeds(self, share: float) -> bool:
        return (self._measure_mb() or 0) > share * self.limit_mb


def _trim(slot: ResidentSlot, *, in_use: bool) -> None:
    if not slot.users:
        slot.visit(lambda resident: resident.trim_in_use() if in_use else resident.trim())
        slot.trimmed_at = time.monotonic()
        process_memory.trim()
