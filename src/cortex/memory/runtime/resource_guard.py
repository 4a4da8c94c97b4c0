"""What room this machine has left: as it gets less, caches are emptied first, then work that takes much is refused."""

import shutil
import threading
import time
from collections.abc import Callable
from pathlib import Path

from cortex.base.system.process_memory import resident_mb, trim
from cortex.errors import Unavailable

# How often memory and disk are looked at, how often caches are emptied for want of memory, and when to ask again.
ROOM_LOOK_SECONDS = 1
ROOM_SHED_SECONDS = 30
ROOM_RETRY_MS = 5_000
# Below this a disk is nearly full.
DISK_FREE_BYTES_MIN = 64 << 20


def disk_is_full(folder: Path) -> bool:
    """Whether next to nothing is free where `folder` lies. Where nobody can tell, whoever writes is told."""
    try:
        return shutil.disk_usage(folder).free < DISK_FREE_BYTES_MIN
    except OSError:
        return False


class ResourceGuard:
    """Looks at memory and disk now and then, when something is asked for. `shed` empties what can be made anew.

    Without a `folder` nobody looks at the disk.
    """

    def __init__(
        self,
        folder: Path | None,
        memory_mb_max: int,
        shed: Callable[[], object],
        *,
        resident: Callable[[], float | None] = resident_mb,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._folder = folder
        self._most = memory_mb_max
        self._shed = shed
        self._resident = resident
        self._clock = clock
        self._next = 0.0
        self._shed_at = -float(ROOM_SHED_SECONDS)
        # Whether there is too little memory although the caches were emptied, and too little space on the disk.
        self.tight = False
        self.full = False

    def check(self, *, heavy: bool, growing: bool) -> None:
        """Raise Unavailable where there is no room for heavy work, or for what lets the file grow.

        Looks at most every ROOM_LOOK_SECONDS.
        """
        if self._clock() >= self._next:
            self.look()
        if self.tight and heavy:
            raise Unavailable(
                f"this process has more than its {self._most} MB of memory",
                "try again later, or raise max_memory_mb",
                retry_after_ms=ROOM_RETRY_MS,
            )
        if self.full and growing:
            left = f"less than {DISK_FREE_BYTES_MIN >> 20} MB are free where the database lies"
            raise Unavailable(left, "make room on the disk", retry_after_ms=ROOM_RETRY_MS)

    def look(self) -> None:
        """See how much there is now."""
        now = self._clock()
        self._next = now + ROOM_LOOK_SECONDS
        self.full = self._folder is not None and disk_is_full(self._folder)
        used = self._resident() if self._most else None
        if used is None or used <= self._most:
            self.tight = False
            return
        if now - self._shed_at < ROOM_SHED_SECONDS:
            self.tight = True  # what was emptied a moment ago has nothing left to give
            return
        self._shed_at = now
        self._shed()
        threading.Thread(target=trim, name="cortex-trimming", daemon=True).start()
