"""Running what may never return in a thread of its own, which nothing waits for at the end of the process."""

import asyncio
import contextvars
import os
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import TypeVar

from cortex.errors import Unavailable

APART_MAX = 16
APART_WAIT_SECONDS = 60

T = TypeVar("T")


class _Slots:
    """Room for so many at once; who waits for it, on whatever event loop, is let in in turn."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._lock = threading.Lock()
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def take(self, seconds: float) -> None:
        """Raises TimeoutError where there is no room within `seconds`."""
        with self._lock:
            if self._free:
                self._free -= 1
                return
            turn = asyncio.get_running_loop().create_future()
            self._waiting.append(turn)
        try:
            await asyncio.wait_for(asyncio.shield(turn), seconds)
        except BaseException:
            with self._lock:
                given = turn not in self._waiting
                if not given:
                    self._waiting.remove(turn)
            if given:
                self.give()
            raise

    def give(self) -> None:
        """Make room for the next. May be called from any thread."""
        with self._lock:
            while self._waiting:
                turn = self._waiting.popleft()
                try:
                    turn.get_loop().call_soon_threadsafe(turn.set_result, None)
                except RuntimeError:
                    continue  # its loop has ended, and with it whoever waited
                return
            self._free += 1


_slots = _Slots(APART_MAX)
# Where threads that are free wait for their next work: starting a new one costs a search a thirtieth.
_idle: list[SimpleQueue[Callable[[], None]]] = []
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_idle.clear)  # a fork takes no threads along


def _begin(work: Callable[[], None]) -> None:
    """Do `work` on a thread that is free, or on a new one."""
    try:
        inbox = _idle.pop()
    except IndexError:
        inbox = SimpleQueue()
        threading.Thread(target=_serve, args=(inbox,), name="cortex-embedding", daemon=True).start()
    inbox.put(work)


def _serve(inbox: "SimpleQueue[Callable[[], None]]") -> None:
    while True:
        inbox.get()()
        _idle.append(inbox)


async def call_with_timeout(run: Callable[[], T], seconds: float | None = None) -> T:
    """What `run` returns or raises. Raises Unavailable after `seconds`, or where so many run so long already.

    Not the event loop's own threads: a process waits for those when it ends.
    """
    try:
        await _slots.take(APART_WAIT_SECONDS if seconds is None else seconds)
    except TimeoutError:
        told = f"{APART_MAX} texts are being embedded already"
        raise Unavailable(told, "try again", retry_after_ms=100) from None
    future: Future[T] = Future()
    # So that what is logged and traced there belongs to the request.
    around = contextvars.copy_context()

    def work() -> None:
        try:
            future.set_result(around.run(run))
        except BaseException as error:  # noqa: BLE001 - whatever it is, it is told to the caller
            future.set_exception(error)
        finally:
            _slots.give()

    future.set_running_or_notify_cancel()
    _begin(work)
    try:
        return await asyncio.wait_for(asyncio.wrap_future(future), seconds)
    except TimeoutError:
        raise Unavailable(f"the embedder did not answer within {seconds:g} s", "see docs/model.md") from None
