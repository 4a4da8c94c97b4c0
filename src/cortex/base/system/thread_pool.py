"""A thread pool that keeps working in a forked child, and after the main thread has ended."""

import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from cortex.base.system import forks


class ThreadPool(ThreadPoolExecutor):
    """A pool of up to `size` threads, which start on first use."""

    def __init__(self, size: int | None, name: str) -> None:
        self._size = size
        self._name = name
        self._is_closed = False
        self.reset()
        _pools.add(self)

    def reset(self) -> None:
        super().__init__(self._size, self._name)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._is_closed = True
        super().shutdown(wait, cancel_futures=cancel_futures)

    def submit[T](self, function: Callable[..., T], /, *arguments: Any, **named: Any) -> Future[T]:
        try:
            return super().submit(function, *arguments, **named)
        except RuntimeError as error:
            if self._is_closed or "shutdown" not in str(error):
                raise
        # Python stops all pools when the main thread ends, although other threads and exit handlers still run.
        future: Future[T] = Future()

        def run() -> None:
            try:
                future.set_result(function(*arguments, **named))
            except Exception as error:  # noqa: BLE001 - the future passes it to the caller
                future.set_exception(error)

        future.set_running_or_notify_cancel()
        threading.Thread(target=run, name=self._name, daemon=True).start()
        return future


def _reset_pools() -> None:
    for pool in _pools:
        pool.reset()


_pools: weakref.WeakSet[ThreadPool] = weakref.WeakSet()
forks.call_in_child(_reset_pools)
