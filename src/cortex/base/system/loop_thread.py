"""An event loop on its own thread, started on first use."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from cortex.base.system import invocation
from cortex.base.system.blocking import make_event_loop
from cortex.errors import CortexError

STOP_SECONDS = 5


class LoopThread:
    """Runs coroutines for callers on any thread. `finish` is the last coroutine, and runs on close."""

    def __init__(
        self, name: str, finish: Callable[[], Coroutine[Any, Any, None]], make_stopped_error: Callable[[], CortexError]
    ) -> None:
        self._name = name
        self._make_stopped_error = make_stopped_error
        self._finish = finish
        self._lock = threading.Lock()
        self._running: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None
        self._stop = asyncio.Event()
        self._closed = False

    def is_current(self) -> bool:
        running = self._running
        return running is not None and running[1] is threading.current_thread()

    def submit[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Start `work`. Raises the stopped error after `close`."""
        with self._lock:
            if self._closed:
                work.close()
                raise self._make_stopped_error()
            if self._running is None:
                loop = make_event_loop()
                thread = threading.Thread(target=self._run, args=(loop,), name=self._name, daemon=True)
                self._running = loop, thread
                thread.start()
            return asyncio.run_coroutine_threadsafe(work, self._running[0])

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run `work` and return its result. Raises the stopped error if the thread is closed first."""
        if invocation.CURRENT.get().is_forwarded:  # The resident process never uses the network.
            work.close()
            raise invocation.RunLocally
        try:
            return await asyncio.wrap_future(self.submit(work))
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            raise self._make_stopped_error() from None

    def close(self) -> None:
        """Run `finish`, cancel everything else and end the thread. Safe to call twice."""
        with self._lock:
            running = self._running
            self._running = None
            self._closed = True
        if running is not None:
            running[0].call_soon_threadsafe(self._stop.set)
            running[1].join(STOP_SECONDS)

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(self._stop.wait())
            runner.run(self._finish())
