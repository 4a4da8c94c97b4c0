"""Timeouts for calls that may hang. The calls run in daemon threads, so they cannot block process exit."""

import asyncio
import contextvars
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue

from cortex.base.queue_pace import QueuePace
from cortex.base.system import forks
from cortex.errors import Unavailable

APART_MAX = 16
APART_WAIT_SECONDS = 60


class _Slots:
    """A first-in, first-out semaphore that works across event loops."""

    def __init__(self, count: int) -> None:
        self._count = count
        self.reset()

    def reset(self) -> None:
        self._free = self._count
        self._lock = threading.Lock()
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._pace = QueuePace()

    def is_overloaded(self) -> bool:
        return self._pace.is_overloaded(len(self._waiting))

    async def acquire(self, seconds: float) -> None:
        """Take a slot. Raises TimeoutError if none is free within `seconds`."""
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
                was_granted = turn not in self._waiting
                if not was_granted:
                    self._waiting.remove(turn)
            if was_granted:
                self.release()
            raise

    def release(self) -> None:
        """Pass the slot to the next waiter, or free it. May be called from any thread."""
        with self._lock:
            while self._waiting:
                turn = self._waiting.popleft()
                self._pace.record_start(len(self._waiting))
                try:
                    turn.get_loop().call_soon_threadsafe(turn.set_result, None)
                except RuntimeError:
                    continue  # the waiter's event loop is closed
                return
            self._free += 1


_slots = _Slots(APART_MAX)
# The inboxes of idle threads. Starting a new thread for each call would slow a search by about 3%.
_idle: list[SimpleQueue[Callable[[], None]]] = []
forks.call_in_child(_idle.clear)  # threads do not survive a fork
forks.call_in_child(_slots.reset)


def is_overloaded() -> bool:
    """Check whether a new call would wait too long for a thread."""
    return _slots.is_overloaded()


def _submit(work: Callable[[], None]) -> None:
    try:
        inbox = _idle.pop()
    except IndexError:
        inbox = SimpleQueue()
        threading.Thread(target=_serve, args=(inbox,), name="cortex-embedding", daemon=True).start()
    inbox.put(work)


def _serve(inbox: SimpleQueue[Callable[[], None]]) -> None:
    while True:
        inbox.get()()
        _idle.append(inbox)


async def call_with_timeout[T](run: Callable[[], T], seconds: float | None = None) -> T:
    """Call `run` in a daemon thread. Raises Unavailable after `seconds`, or if all threads stay busy.

    The event loop's executor is not used, because its threads would block process exit.
    """
    try:
        await _slots.acquire(APART_WAIT_SECONDS if seconds is None else seconds)
    except TimeoutError:
        message = f"the embedder is busy: {APART_MAX} calls are already running"
        raise Unavailable(message, "try again", retry_after_ms=100) from None
    try:
        return await asyncio.wait_for(call_in_daemon_thread(run, _slots.release), seconds)
    except TimeoutError:
        raise Unavailable(f"the embedder did not answer within {seconds:g} s", "see docs/concepts/search.md") from None


def call_in_daemon_thread[T](run: Callable[[], T], when_done: Callable[[], None] = lambda: None) -> asyncio.Future[T]:
    """Start `run` at once. The caller must limit the number of calls, and the time that each takes."""
    future: Future[T] = Future()
    # Copy the context, so that the thread's logs and traces are attributed to the request.
    context = contextvars.copy_context()

    def work() -> None:
        try:
            future.set_result(context.run(run))
        except BaseException as error:  # noqa: BLE001  # the future passes the error to the caller
            future.set_exception(error)
        finally:
            when_done()

    future.set_running_or_notify_cancel()
    _submit(work)
    return asyncio.wrap_future(future)
