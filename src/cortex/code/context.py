"""What the handler of a job may use."""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TypeVar

from cortex.base.progress import Progress
from cortex.code.jobs import CodeSettings, JobCaller
from cortex.code.residents import Report, Resident, ResidentPool, ResidentSlot

__all__ = ["JobCancelled", "JobContext", "Resident"]

T = TypeVar("T", bound=Resident)


class JobCancelled(BaseException):
    """The caller is gone or the worker ends. Like KeyboardInterrupt, it is not for handlers to catch."""


@dataclass(frozen=True)
class JobContext:
    """Handed to every handler. Each job has a thread of its own."""

    caller: JobCaller
    settings: CodeSettings
    # False where the job runs in the calling process.
    in_worker: bool
    residents: ResidentPool
    send_progress: Progress
    is_cancelled: Callable[[], bool]
    _slots: list[ResidentSlot] = field(default_factory=list)

    def check_cancelled(self) -> None:
        """Raise JobCancelled if nobody waits for the result. Long loops call it where they can safely stop."""
        if self.is_cancelled():
            raise JobCancelled

    def progress(self, done: int, total: int, label: str) -> None:
        """Report progress to the caller, and to jobs that wait for this one. Raises JobCancelled."""
        self.check_cancelled()
        for slot in self._slots:
            slot.report = done, total, label
        self.send_progress(done, total, label)

    @contextmanager
    def use(self, key: Hashable, open_resident: Callable[[], T]) -> Iterator[T]:
        """The resident of `key`, opened on first use. Other jobs that want it wait; this one may enter again."""
        with self.residents.hold(key, self._report_wait) as slot:
            self._slots.append(slot)
            try:
                yield self.residents.fill(slot, open_resident)
            finally:
                self._slots.remove(slot)

    def discard(self, key: Hashable) -> None:
        """Close the resident of `key`, if there is one: before its files are deleted or replaced."""
        with self.residents.hold(key, self._report_wait) as slot:
            slot.close()

    def _report_wait(self, report: Report | None) -> None:
        self.check_cancelled()
        if report is not None:
            self.send_progress(*report)
