"""State that outlives a job, such as an open workspace: one user at a time, bounded, and maintained between jobs."""

import logging
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import TypeVar, cast

RESIDENTS_MAX = 12
POLL_SECONDS = 0.05

logger = logging.getLogger("cortex.code.worker")


class Resident:
    """The base of such state. Its methods are called from any thread, but never during a job that uses it."""

    # Set by the pool. True as soon as a job arrives: a step of `work` that may take long polls it and returns.
    should_yield: Callable[[], bool] = staticmethod(lambda: False)

    def tick(self) -> None:
        """Called about once a second, also while jobs keep coming. It has to be quick."""

    def work(self) -> bool:
        """Do one short step of background work, after a quiet second. Returns whether more is left."""
        return False

    def trim(self) -> None:
        """Drop caches, since memory is short."""

    def trim_in_use(self) -> None:
        """Like `trim`, for the resident that was used last. It may keep what is small and slow to compute."""
        self.trim()

    def close(self) -> None:
        """Release files, threads and child processes. The next job opens a new resident."""


T = TypeVar("T", bound=Resident)
Report = tuple[int, int, str]


class ResidentSlot:
    """The place of one resident in the pool."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.resident: Resident | None = None
        # Jobs that hold the lock or wait for it.
        self.users = 0
        self.used_at = time.monotonic()
        self.trimmed_at = float("-inf")
        # The progress of the job that holds the lock, which is shown to those that wait.
        self.report: Report | None = None

    def close(self) -> None:
        """Close the resident. The caller holds the lock."""
        resident, self.resident = self.resident, None
        if resident is not None:
            try:
                resident.close()
            except Exception:  # logged, so that the other residents are still closed
                logger.exception("closing %s failed", type(resident).__name__)

    def visit(self, action: Callable[[Resident], object]) -> bool:
        """The truth of `action(resident)`; false where a job has the resident. One that fails is closed."""
        if self.users or not self.lock.acquire(blocking=False):
            return False
        try:
            return self.resident is not None and bool(action(self.resident))
        except Exception:  # logged, since no caller waits for background work; the next job opens it anew
            logger.exception("background work of %s failed", type(self.resident).__name__)
            self.close()
            return False
        finally:
            self.lock.release()


class ResidentPool:
    """Residents by key. Beyond RESIDENTS_MAX, those that were used longest ago are closed."""

    def __init__(self, should_yield: Callable[[], bool]) -> None:
        self._should_yield = should_yield
        self._lock = threading.Lock()
        self._slots: dict[Hashable, ResidentSlot] = {}

    @contextmanager
    def hold(self, key: Hashable, while_waiting: Callable[[Report | None], None]) -> Iterator[ResidentSlot]:
        """Lock the slot of `key`. `while_waiting` ends the wait by raising."""
        with self._lock:
            slot = self._slots.setdefault(key, ResidentSlot())
            slot.users += 1
        try:
            while not slot.lock.acquire(timeout=POLL_SECONDS):
                while_waiting(slot.report)
            try:
                yield slot
            finally:
                slot.report, slot.used_at = None, time.monotonic()
                slot.lock.release()
        finally:
            with self._lock:
                slot.users -= 1
            self.shrink(RESIDENTS_MAX)

    def fill(self, slot: ResidentSlot, open_resident: Callable[[], T]) -> T:
        """The resident of a locked slot, opened if need be."""
        if slot.resident is None:
            slot.resident = open_resident()
            slot.resident.should_yield = self._should_yield
        return cast("T", slot.resident)

    def list_slots(self) -> list[ResidentSlot]:
        """The slots with a resident, the most recently used first."""
        with self._lock:
            slots = [slot for slot in self._slots.values() if slot.resident is not None]
        return sorted(slots, key=lambda slot: -slot.used_at)

    def shrink(self, count: int) -> None:
        """Close all but the `count` most recently used residents, as far as no job has them."""
        for slot in self.list_slots()[count:]:
            with self._lock:
                if slot.users or not slot.lock.acquire(blocking=False):
                    continue
                slot.users += 1  # keeps the slot, so that a new job waits until the old resident is closed
            slot.close()
            slot.lock.release()
            with self._lock:
                slot.users -= 1
        with self._lock:
            self._slots = {key: slot for key, slot in self._slots.items() if slot.users or slot.resident is not None}
