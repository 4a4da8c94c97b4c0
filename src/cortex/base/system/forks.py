"""Preparation for a fork, so that the child inherits no open database and no half-finished work.

SQLite keeps a table of its file locks in each process. A child inherits that table but not the locks, so even a new
connection in the child would rely on locks that it does not hold. The parent therefore closes its connections first.
`subprocess` does not run these steps, unless it is given a `preexec_fn`.
"""

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Protocol

# Between two attempts the paused threads continue, because the work that delays the fork may be waiting for them.
FORK_ATTEMPTS_MAX = 10
FORK_ATTEMPT_SECONDS = 2
_RESUME_SECONDS = 0.05
_POLL_SECONDS = 0.001


class ConnectionOwner(Protocol):
    """An object whose connections must be closed during a fork."""

    def disconnect(self) -> bool:
        """Close the idle connections. Return True if none is left open."""

    def reconnect(self) -> None:
        """Continue in the parent."""


class ForkGate:
    """The coordination of this process's forks with the threads that use its databases."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.owners: set[ConnectionOwner] = set()
        # While this is true, a thread closes its connection instead of starting another transaction on it.
        self.is_closed = False
        self._delaying_threads: set[int] = set()
        self._changed = threading.Condition()
        self._forking = threading.RLock()

    @contextmanager
    def delay_fork(self) -> Iterator[None]:
        """Wait for a fork that is being prepared, and make the next one wait for the end of the block."""
        thread = threading.get_ident()
        if thread in self._delaying_threads:
            yield
            return
        try:
            with self._changed:
                self._changed.wait_for(lambda: not self.is_closed)
                self._delaying_threads.add(thread)
            yield
        finally:
            self._delaying_threads.discard(thread)

    def wait_until_idle(self, seconds: float) -> None:
        """Wait until no thread is in `delay_fork`."""
        deadline = time.monotonic() + seconds
        while self._delaying_threads and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)

    def prepare_fork(self) -> None:
        """Close every connection. A fork cannot be refused, so the child checks whether this succeeded."""
        self._forking.acquire()
        for _ in range(FORK_ATTEMPTS_MAX):
            if self.is_closed:
                self._set_state(is_closed=False)
                time.sleep(_RESUME_SECONDS)
            self._set_state(is_closed=True)
            if self._wait_until_ready():
                return
        self._disconnect()  # A hung embedder must not cost the child its database.

    def resume_parent(self) -> None:
        try:
            self._set_state(is_closed=False)
            for owner in self.owners.copy():
                owner.reconnect()
        finally:
            with suppress(RuntimeError):  # Ctrl-C came before the lock was acquired
                self._forking.release()

    def _set_state(self, *, is_closed: bool) -> None:
        with self._changed:
            self.is_closed = is_closed
            self._changed.notify_all()

    def _wait_until_ready(self) -> bool:
        deadline = time.monotonic() + FORK_ATTEMPT_SECONDS
        while time.monotonic() < deadline:
            is_idle = self._delaying_threads <= {threading.get_ident()} and self._disconnect()
            time.sleep(_POLL_SECONDS)
            if is_idle and not _is_importing():
                return True
        return False

    def _disconnect(self) -> bool:
        results = [owner.disconnect() for owner in self.owners.copy()]
        return all(results)


def _is_importing() -> bool:
    """Check whether Cortex is importing a module in another thread. The child would wait for that import forever."""
    frames = sys._current_frames()  # noqa: SLF001 - documented, despite its name
    frames.pop(threading.get_ident(), None)
    for innermost in frames.values():
        is_in_import = False
        frame: FrameType | None = innermost
        while frame is not None:
            is_in_import = is_in_import or frame.f_code.co_filename.startswith("<frozen importlib")
            if is_in_import and frame.f_globals.get("__name__", "").startswith("cortex."):
                return True
            frame = frame.f_back
    return False


def call_in_child(reset: Callable[[], object]) -> None:
    """Call `reset` in the child after every fork."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=reset)


def call_in_parent(notify: Callable[[], object]) -> None:
    """Call `notify` in the parent after every fork."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_parent=notify)


def make_lock() -> threading.Lock:
    """Return a lock for a module's state. It is free in a child, which lacks the thread that may have held it."""
    lock = threading.Lock()
    if sys.platform != "win32":
        call_in_child(lock._at_fork_reinit)  # type: ignore[attr-defined]  # noqa: SLF001 - as the standard library does
    return lock


def guard_forks() -> None:
    """Prepare every fork from now on.

    Call this after `logging` and the thread pools are imported. Their own preparation takes locks that the other
    threads need to finish, and the last one registered runs first.
    """
    if sys.platform != "win32":
        os.register_at_fork(before=GATE.prepare_fork, after_in_parent=GATE.resume_parent)


GATE = ForkGate()
call_in_child(GATE.reset)
