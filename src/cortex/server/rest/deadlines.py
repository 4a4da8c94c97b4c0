"""How long a request may take. One timer for all of them: they have the same time, so the first to begin ends first."""

import asyncio
from typing import Any


class Deadlines:
    """Cancels tasks that run for too long. To be used on one event loop."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._ends: dict[asyncio.Task[Any], float] = {}
        self._over: set[asyncio.Task[Any]] = set()
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> asyncio.Task[Any]:
        """The time of the current task runs from now on."""
        loop = asyncio.get_running_loop()
        task = asyncio.current_task(loop)
        assert task is not None, "a request is answered by a task"
        self._ends[task] = end = loop.time() + self._seconds
        if self._timer is None:
            self._timer = loop.call_at(end, self._look, loop)
        return task

    def finish(self, task: asyncio.Task[Any] | None) -> None:
        """It runs no more."""
        if task is not None:
            self._ends.pop(task, None)
            self._over.discard(task)

    def over(self, task: asyncio.Task[Any]) -> bool:
        """Whether the task was cancelled because its time was over. If so it goes on."""
        if task not in self._over:
            return False
        task.uncancel()
        return True

    def _look(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        now = loop.time()
        for task, end in list(self._ends.items()):
            if end > now:
                self._timer = loop.call_at(end, self._look, loop)
                return
            del self._ends[task]
            self._over.add(task)
            task.cancel()
