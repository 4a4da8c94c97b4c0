"""A thread that deletes a store's expired items at an interval."""

import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress

from cortex.integrations.frameworks.connection import logger


class TtlSweeper:
    """Calls the method `sweep` until it returns False, its object is freed, or `finished` is cancelled."""

    def __init__(self, sweep: Callable[[], bool], interval_minutes: float) -> None:
        self._stopping = stopping = threading.Event()
        self._sweep = weakref.WeakMethod(sweep, lambda _: stopping.set())
        self._interval_seconds = min(interval_minutes * 60, threading.TIMEOUT_MAX)
        self.finished: Future[None] = Future()
        self.finished.add_done_callback(lambda _: stopping.set())
        self._thread = threading.Thread(target=self._run, name="cortex-ttl-sweeper", daemon=True)
        self._thread.start()

    @property
    def is_lost(self) -> bool:
        """Whether the thread is gone although nobody stopped it. A forked process has none of its parent's threads."""
        return not self._thread.is_alive() and not self._stopping.is_set()

    @property
    def is_running(self) -> bool:
        return self._thread.is_alive() and not self._stopping.is_set()

    def stop(self, timeout_seconds: float | None = None) -> bool:
        """Stop sweeping. Return False if a sweep is still running after the timeout."""
        self._stopping.set()
        self._thread.join(timeout_seconds)
        return not self._thread.is_alive()

    def _run(self) -> None:
        while not self._stopping.wait(self._interval_seconds) and self._sweep_once():
            pass
        with suppress(InvalidStateError):  # it was cancelled
            self.finished.set_result(None)

    def _sweep_once(self) -> bool:
        sweep = self._sweep()
        try:
            return sweep is not None and sweep()
        except Exception:  # noqa: BLE001  # no caller would see the error
            logger.exception("cannot delete expired items; the next sweep will try again")
            return True
