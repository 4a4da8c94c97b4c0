"""Runs jobs in this process, and background work between them."""

import threading
import time
import typing
from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct

from cortex.base.progress import Progress
from cortex.code.anchors import handlers as anchors
from cortex.code.context import JobCancelled, JobContext
from cortex.code.export import handlers as export
from cortex.code.flush import handlers as flush
from cortex.code.jobs import CodeSettings, Job, JobCaller
from cortex.code.locks import handlers as locks
from cortex.code.queries import handlers as queries
from cortex.code.residents import ResidentPool
from cortex.code.search import handlers as search
from cortex.code.sessions import handlers as sessions
from cortex.code.vfs import handlers as vfs
from cortex.code.workspaces import handlers as workspaces
from cortex.errors import Unavailable

TICK_SECONDS = 1.0
QUIET_SECONDS = 1.0
CLOSE_SECONDS = 10


# The list of all job handlers. Each takes `ctx` and `job`, and the annotation of `job` selects its job type.
Handler = Callable[[JobContext, Any], Struct]

HANDLERS: tuple[Handler, ...] = (
    *workspaces.HANDLERS,
    *queries.HANDLERS,
    *vfs.HANDLERS,
    *search.HANDLERS,
    *anchors.HANDLERS,
    *sessions.HANDLERS,
    *flush.HANDLERS,
    *locks.HANDLERS,
    *export.HANDLERS,
)


class JobRunner:
    """A runner for job handlers and their open resources. Background work runs only while `has_room` returns true."""

    def __init__(
        self,
        handlers: Iterable[Handler] = HANDLERS,
        *,
        in_worker: bool = False,
        has_room: Callable[[ResidentPool], bool] = lambda _residents: True,
    ) -> None:
        self.handlers: dict[type[Job[Any]], Handler] = {typing.get_type_hints(run)["job"]: run for run in handlers}
        self._in_worker = in_worker
        self._has_room = has_room
        self._residents = ResidentPool(self._should_yield)
        self._changed = threading.Condition()
        self._running = 0
        self._finished_at = time.monotonic()
        self._closing = threading.Event()
        self._background = threading.Thread(target=self._maintain, name="cortex-code-background", daemon=True)
        self._background.start()

    def run(
        self,
        job: Job[Any],
        caller: JobCaller,
        settings: CodeSettings,
        progress: Progress,
        is_cancelled: Callable[[], bool],
    ) -> Struct:
        ctx = JobContext(
            caller,
            settings,
            self._in_worker,
            self._residents,
            progress,
            lambda: self._closing.is_set() or is_cancelled(),
        )
        with self._changed:
            self._running += 1
        try:
            ctx.check_cancelled()
            return self.handlers[type(job)](ctx, job)
        except JobCancelled:
            raise Unavailable("the code job was stopped before it finished", "try again") from None
        finally:
            with self._changed:
                self._running -= 1
                self._finished_at = time.monotonic()
                self._changed.notify_all()

    def close(self) -> None:
        self._closing.set()
        with self._changed:
            self._changed.wait_for(lambda: not self._running, CLOSE_SECONDS)
        self._background.join(CLOSE_SECONDS)
        self._residents.shrink(0)

    def _should_yield(self) -> bool:
        return self._running > 0 or self._closing.is_set() or time.monotonic() - self._finished_at < QUIET_SECONDS

    def _maintain(self) -> None:
        next_tick = time.monotonic() + TICK_SECONDS
        while not self._closing.wait(max(0, next_tick - time.monotonic())):
            next_tick = time.monotonic() + TICK_SECONDS
            for slot in self._residents.list_slots():
                slot.visit(lambda resident: resident.tick())
            if self._has_room(self._residents):
                self._work_until(next_tick)

    def _work_until(self, deadline: float) -> None:
        for slot in self._residents.list_slots():
            more = slot.trimmed_at < slot.used_at  # emptied caches are filled again only after the next job
            while more and not self._should_yield() and time.monotonic() < deadline:
                more = slot.visit(lambda resident: resident.work())
