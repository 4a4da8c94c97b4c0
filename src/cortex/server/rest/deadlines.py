"""Request deadlines. All requests have the same time limit and so expire in order, which needs only one timer."""

import asyncio
from typing import Any


class Deadlines:
    """A timer that cancels tasks that run for too long. Use it on one event loop."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._ends: dict[asyncio.Task[Any], float] = {}
        self._over: set[asyncio.Task[Any]] = set()
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> asyncio.Task[Any]:
        loop = asyncio.get_running_loop()
        task = asyncio.current_task(loop)
        assert task is not None, "a request is answered by a task"
        self._ends[task] = end = loop.time() + self._seconds
        if self._timer is None:
            self._timer = loop.call_at(end, self._cancel_expired, loop)
        return task

    def finish(self, task: asyncio.Task[Any] | None) -> None:
        if task is not None:
            self._ends.pop(task, None)
            self._over.discard(task)

    def uncancel_if_expired(self, task: asyncio.Task[Any]) -> bool:
        if task not in self._over:
            return False
        task.uncancel()
        return True

    def _cancel_expired(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        now = loop.time()
        for task, end in list(self._ends.items()):
            if end > now:
                self._timer = loop.call_at(end, self._cancel_expired, loop)
                return
            del self._ends[task]
            self._over.add(task)
            task.cancel()
