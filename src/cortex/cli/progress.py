"""Progress reports for long work, as bars on a terminal or as log lines."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import invocation
from cortex.cli import terminal

if TYPE_CHECKING:
    from rich.progress import Progress as Bars
    from rich.progress import TaskID

# A line is logged for each tenth of the work, but at most once every LOG_STEPS_MIN steps.
LOG_STEPS_MIN = 50
LOG_STEPS_WITHOUT_TOTAL = 5_000


@contextmanager
def show_progress(*, log: bool = False) -> Iterator[Progress]:
    """Yield a progress callback. Without a terminal it prints nothing, unless `log` is set."""
    if not terminal.is_terminal(invocation.get_stream("stderr")):
        yield _ProgressLog().show if log else ignore_progress
        return
    if (send := invocation.CURRENT.get().send_progress) is not None:
        yield send
        return
    bars = _ProgressBars()
    try:
        yield bars.show
    finally:
        bars.stop()


class _ProgressLog:
    """Plain lines on standard error. They depend on counts and not on time, so the same work gives the same output."""

    def __init__(self) -> None:
        self._logged: dict[str, int] = {}

    def show(self, done: int, total: int, label: str) -> None:
        step = max(total // 10, LOG_STEPS_MIN) if total else LOG_STEPS_WITHOUT_TOTAL
        if done != total and done // step > self._logged.get(label, 0):
            terminal.note([terminal.one_line(f"{label}: {done:,}" + (f" of {total:,}" if total else ""))])
        self._logged[label] = done // step


class _ProgressBars:
    """One progress bar per label. rich is imported on the first report, so that short commands start fast."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._bars: Bars | None = None
        self._tasks: dict[str, TaskID] = {}

    def show(self, done: int, total: int, label: str) -> None:
        """Update the label's bar. `total` is 0 if it is unknown."""
        with self._lock:
            bars = self._bars or self._start()
            if label not in self._tasks:
                self._tasks[label] = bars.add_task(terminal.one_line(label), total=total or None)
            bars.update(self._tasks[label], completed=done, total=total or None)

    def stop(self) -> None:
        with self._lock:
            if self._bars is not None:
                self._bars.stop()

    def _start(self) -> Bars:
        from rich.console import Console
        from rich.progress import BarColumn, MofNCompleteColumn, TextColumn, TimeElapsedColumn
        from rich.progress import Progress as Bars

        label = TextColumn("{task.description}", markup=False)
        columns = label, BarColumn(), MofNCompleteColumn(), TimeElapsedColumn()
        self._bars = Bars(*columns, console=Console(stderr=True), transient=True)
        self._bars.start()
        return self._bars
