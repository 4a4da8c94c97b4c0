"""Event loops that run one call on the caller's own thread. Such a call may block, because nothing else is waiting."""

import asyncio
import selectors
import signal
import sys
import threading
from collections.abc import Awaitable, Callable
from contextlib import closing
from contextvars import ContextVar
from functools import partial, wraps
from typing import Any, Concatenate

from cortex.base.system.thread_pool import ThreadPool

CANCEL_WAIT_SECONDS = 5


_CURRENT: ContextVar[BlockingLoop | None] = ContextVar("blocking_loop", default=None)


def make_event_loop() -> asyncio.AbstractEventLoop:
    if sys.platform == "win32":
        loop = asyncio.new_event_loop()
    else:
        # A forked child shares an epoll object with its parent, so closing the child's loop would stop the parent's.
        loop = asyncio.SelectorEventLoop(selectors.PollSelector())
    loop.set_default_executor(ThreadPool(None, "cortex-call"))
    return loop


class BlockingLoop:
    """An event loop for one call at a time, from any thread that has no running loop."""

    def __init__(self) -> None:
        self._loop = make_event_loop()
        self.task: asyncio.Task[Any] | None = None
        self.is_interrupted = False

    def run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Run `work`. Ctrl-C cancels it, because an exception at an arbitrary line could leave a cache half updated."""
        self.is_interrupted = False
        task = self._loop.create_task(self._run_as_current(work))
        self.task = task
        is_main = threading.current_thread() is threading.main_thread()
        handles_signal = is_main and signal.getsignal(signal.SIGINT) is signal.default_int_handler
        try:
            if handles_signal:
                signal.signal(signal.SIGINT, self._interrupt)
            return self._loop.run_until_complete(task)
        except BaseException as error:
            is_result = task.done() and not task.cancelled() and task.exception() is error
            if not (is_result and isinstance(error, Exception)):
                self._replace_loop(task)
            raise
        finally:
            if handles_signal:
                signal.signal(signal.SIGINT, signal.default_int_handler)
            self.task = None
            if self.is_interrupted:
                raise KeyboardInterrupt from None

    def close(self) -> None:
        self._loop.close()

    def _replace_loop(self, task: asyncio.Task[Any]) -> None:
        """Cancel the task and discard the loop, which a signal handler may have stopped at any point."""
        loop = self._loop
        self._loop = make_event_loop()
        with closing(loop):
            if task.cancel():
                loop.run_until_complete(asyncio.wait([task], timeout=CANCEL_WAIT_SECONDS))

    async def _run_as_current[T](self, work: Callable[[], Awaitable[T]]) -> T:
        _CURRENT.set(self)
        return await work()

    def _interrupt(self, *_signal: object) -> None:
        if self.is_interrupted or self.task is None:
            raise KeyboardInterrupt
        self.is_interrupted = True
        self._loop.call_soon_threadsafe(self.task.cancel)


def make_blocking[**P, T](method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    """Derive a blocking method with the same signature. Its class has the async object `_memory`, and `_run`."""

    @wraps(method)
    def run(self: Any, /, *arguments: P.args, **named: P.kwargs) -> T:
        result: T = self._run(partial(method, self._memory, *arguments, **named))
        return result

    return run


def has_running_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def is_blocking_call() -> bool:
    """Check whether the running task may block its thread. After Ctrl-C it must await instead, to be cancelled."""
    loop = _CURRENT.get()
    return loop is not None and not loop.is_interrupted and asyncio.current_task() is loop.task


def is_interrupted() -> bool:
    loop = _CURRENT.get()
    return loop is not None and loop.is_interrupted
