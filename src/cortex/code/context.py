"""The context that is passed to every job handler."""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from cortex.base.progress import Progress
from cortex.code.jobs import CodeSettings, JobCaller
from cortex.code.residents import Report, Resident, ResidentPool, ResidentSlot

__all__ = ["JobCancelled", "JobContext", "Resident"]


class JobCancelled(BaseException):
    """Raised if the caller disconnected or the worker is stopping. Handlers must not catch it."""


@dataclass(frozen=True)
class JobContext:
    """The caller, settings and shared resources of one job. Each job runs in its own thread."""

    caller: JobCaller
    settings: CodeSettings
    # False if the job runs in the calling process.
    in_worker: bool
    residents: ResidentPool
    send_progress: Progress
    is_cancelled: Callable[[], bool]
    _slots: list[ResidentSlot] = field(default_factory=list)

    def check_cancelled(self) -> None:
        """Raise JobCancelled if the job was cancelled. Long loops call this at points where they can safely stop."""
        if self.is_cancelled():
            raise JobCancelled

    def progress(self, done: int, total: int, label: str) -> None:
        """Report progress to the caller, and to jobs that wait for this one. Raises JobCancelled."""
        self.check_cancelled()
        for slot in self._slots:
            slot.report = done, total, label
        self.send_progress(done, total, label)

    @contextmanager
    def use[T: Resident](self, key: Hashable, open_resident: Callable[[], T]) -> Iterator[T]:
        """Lock and yield the cached resource for `key`, opening it on first use. The lock is reentrant."""
        with self.residents.hold(key, self._report_wait) as slot:
            self._slots.append(slot)
            try:
                yield self.residents.fill(slot, open_resident)
            finally:
                self._slots.remove(slot)

    def discard(self, key: Hashable) -> None:
        """Close the cached resource for `key`, if it is open. Call this before deleting or replacing its files."""
        with self.residents.hold(key, self._report_wait) as slot:
            slot.close()

    def _report_wait(self, report: Report | None) -> None:
        self.check_cancelled()
        if report is not None:
            self.send_progress(*report)
