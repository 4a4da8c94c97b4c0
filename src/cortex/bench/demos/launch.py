"""The launcher for demonstrations. Each runs in a worker process, so that one signal ends all of its servers."""

import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from cortex.bench import probe_process, steps
from cortex.bench.figures import Task
from cortex.errors import Corrupt, Unavailable
from cortex.settings import Settings
from cortex.sync.etcd.program import find_etcd

# Each of the three etcd processes reserves 128 MB for its log.
CLUSTER_DEMO_BYTES = 512 << 20

_STOP_SIGNALS = [getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)]


def run_demo(name: str, settings: Settings, show_line: Callable[[str], None]) -> None:
    """Run a demonstration, and pass on each line that it prints. Its processes and files are gone afterwards.

    Raises Unavailable if it needs etcd or more disk space, and Corrupt if a step does not go as it should.
    """
    variables = {"PYTHONIOENCODING": "utf-8", "OTEL_SDK_DISABLED": "true"}
    needed_bytes = 0
    if name == "cluster":
        if sys.platform == "win32":
            raise Unavailable("Cortex cannot manage etcd on Windows", "run this in WSL, which `wsl --install` installs")
        variables["CORTEX_ETCD_BIN"] = str(find_etcd(settings).path)
        needed_bytes = CLUSTER_DEMO_BYTES
    with _handle_stop_signals(), steps.make_temporary_folder(needed_bytes) as folder:
        try:
            _run_worker(Task(probe=name, folder=str(folder), quick=True), variables, show_line)
        finally:
            _ignore_stop_signals()
    if folder.exists():
        raise Unavailable(f"cannot delete the demonstration's folder {folder}", "delete it yourself")


def _run_worker(task: Task, variables: dict[str, str], show_line: Callable[[str], None]) -> None:
    with probe_process.start_worker("cortex.bench.demos.worker", task, variables) as worker:
        assert worker.stdout is not None
        for line in worker.stdout:
            show_line(line.decode().rstrip())
        if worker.wait():
            raise Corrupt(
                f"the {task.probe} demonstration failed: {probe_process.read_last_error(task)}",
                "if this happens again on an idle machine, please report it as a bug in Cortex",
            )


@contextmanager
def _handle_stop_signals() -> Iterator[None]:
    """Treat `kill` and a closed terminal like Ctrl-C during the block."""

    def interrupt(_number: int, _frame: FrameType | None) -> None:
        _ignore_stop_signals()
        raise KeyboardInterrupt

    handlers = {number: signal.signal(number, interrupt) for number in _STOP_SIGNALS}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _ignore_stop_signals() -> None:
    """Keep a signal from interrupting the clean-up."""
    for number in _STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
