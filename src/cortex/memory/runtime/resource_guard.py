"""Protection against low memory and disk space. Caches are cleared first, and then heavy work is refused."""

import shutil
import threading
import time
from collections.abc import Callable
from pathlib import Path

from cortex.base.system.process_memory import measure_needed_mb, trim
from cortex.errors import Unavailable

# The interval between checks, the minimum interval between cache clearings, and the retry delay for callers.
ROOM_LOOK_SECONDS = 1
ROOM_SHED_SECONDS = 30
ROOM_RETRY_MS = 5_000
# A disk with less free space than this counts as nearly full.
DISK_FREE_BYTES_MIN = 64 << 20


def is_disk_full(folder: Path) -> bool:
    """Check whether the disk of `folder` is nearly full. If the check fails, a later write will report a full disk."""
    try:
        return shutil.disk_usage(folder).free < DISK_FREE_BYTES_MIN
    except OSError:
        return False


class ResourceGuard:
    """A periodic check of memory and disk space, triggered by requests. `shed` clears the caches.

    The disk is not checked if `folder` is None.
    """

    def __init__(
        self,
        folder: Path | None,
        memory_mb_max: int,
        shed: Callable[[], object],
        *,
        resident: Callable[[], float | None] = measure_needed_mb,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._folder = folder
        self._memory_mb_max = memory_mb_max
        self._shed = shed
        self._resident = resident
        self._clock = clock
        self._next_check = 0.0
        self._shed_at = -float(ROOM_SHED_SECONDS)
        # `tight`: memory is over the limit even after clearing the caches. `full`: the disk is nearly full.
        self.tight = False
        self.full = False

    def check(self, *, heavy: bool, growing: bool) -> None:
        """Raise Unavailable for `heavy` work if memory is low, or for `growing` work if the disk is full.

        Memory and disk space are measured at most every ROOM_LOOK_SECONDS.
        """
        if self._clock() >= self._next_check:
            self.measure()
        if self.tight and heavy:
            raise Unavailable(
                f"out of memory: this process exceeds its limit of {self._memory_mb_max} MB",
                "try again later, or raise max_memory_mb",
                retry_after_ms=ROOM_RETRY_MS,
            )
        if self.full and growing:
            message = f"the disk is nearly full: less than {DISK_FREE_BYTES_MIN >> 20} MB is free for the database"
            raise Unavailable(message, "free some disk space", retry_after_ms=ROOM_RETRY_MS)

    def measure(self) -> None:
        """Measure memory and disk space now, and clear the caches if memory is low."""
        now = self._clock()
        self._next_check = now + ROOM_LOOK_SECONDS
        self.full = self._folder is not None and is_disk_full(self._folder)
        used = self._resident() if self._memory_mb_max else None
        if used is None or used <= self._memory_mb_max:
            self.tight = False
            return
        if now - self._shed_at < ROOM_SHED_SECONDS:
            self.tight = True  # the caches were just cleared, so clearing them again would not help
            return
        self._shed_at = now
        self._shed()
        threading.Thread(target=trim, name="cortex-trimming", daemon=True).start()
