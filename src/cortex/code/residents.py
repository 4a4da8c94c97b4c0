"""A pool of resources that stay open between jobs, such as workspaces. Each is used by one job at a time."""

import logging
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import cast

RESIDENTS_MAX = 12
POLL_SECONDS = 0.05

logger = logging.getLogger("cortex.code.worker")


class Resident:
    """The base class of a pooled resource. The pool calls its methods from any thread, but never while it is in use."""

    # Set by the pool. Returns true as soon as a job arrives. A long step of `work` must poll it and return early.
    should_yield: Callable[[], bool] = staticmethod(lambda: False)

    def tick(self) -> None:
        """Do quick periodic work. Called about once a second, even while jobs keep arriving."""

    def work(self) -> bool:
        """Do one short step of background work, and return whether more remains. Called after an idle second."""
        return False

    def trim(self) -> None:
        """Drop caches, because memory is low."""

    def trim_in_use(self) -> None:
        """Trim this resource while it is the most recently used. It may keep small results that are slow to compute."""
        self.trim()

    def close(self) -> None:
        """Release files, threads and child processes. The next job opens the resource again."""


Report = tuple[int, int, str]


class ResidentSlot:
    """One entry of the pool: a resource, its lock and its usage times."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.resident: Resident | None = None
        # The number of jobs that hold the lock or wait for it.
        self.users = 0
        self.used_at = time.monotonic()
        self.trimmed_at = float("-inf")
        # The progress of the job that holds the lock, which is shown to waiting jobs.
        self.report: Report | None = None

    def close(self) -> None:
        """Close the resource. The caller must hold the lock."""
        resident = self.resident
        self.resident = None
        if resident is not None:
            try:
                resident.close()
            except Exception:  # only logged, so that the other resources are still closed
                logger.exception("closing %s failed", type(resident).__name__)

    def visit(self, action: Callable[[Resident], object]) -> bool:
        """Run `action` on the resource and return its result as a bool. Return False if a job is using the resource.

        If the action raises, close the resource.
        """
        if self.users or not self.lock.acquire(blocking=False):
            return False
        try:
            return self.resident is not None and bool(action(self.resident))
        except Exception:  # no caller to report to; the next job reopens the resource
            logger.exception("background work of %s failed", type(self.resident).__name__)
            self.close()
            return False
        finally:
            self.lock.release()


class ResidentPool:
    """Open resources by key. Above RESIDENTS_MAX, the least recently used ones are closed."""

    def __init__(self, should_yield: Callable[[], bool]) -> None:
        self._should_yield = should_yield
        self._lock = threading.Lock()
        self._slots: dict[Hashable, ResidentSlot] = {}

    @contextmanager
    def hold(self, key: Hashable, while_waiting: Callable[[Report | None], None]) -> Iterator[ResidentSlot]:
        """Lock the slot of `key`. `while_waiting` is called during the wait, and can end it by raising."""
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

    def fill[T: Resident](self, slot: ResidentSlot, open_resident: Callable[[], T]) -> T:
        if slot.resident is None:
            slot.resident = open_resident()
            slot.resident.should_yield = self._should_yield
        return cast("T", slot.resident)

    def list_slots(self) -> list[ResidentSlot]:
        """Return the slots that have an open resource, most recently used first."""
        with self._lock:
            slots = [slot for slot in self._slots.values() if slot.resident is not None]
        return sorted(slots, key=lambda slot: -slot.used_at)

    def shrink(self, count: int) -> None:
        """Close all but the `count` most recently used resources, skipping those in use."""
        for slot in self.list_slots()[count:]:
            with self._lock:
                if slot.users or not slot.lock.acquire(blocking=False):
                    continue
                slot.users += 1  # keep the slot, so that a new job waits until the old resource is closed
            slot.close()
            slot.lock.release()
            with self._lock:
                slot.users -= 1
        with self._lock:
            self._slots = {key: slot for key, slot in self._slots.items() if slot.users or slot.resident is not None}
