"""Child processes that start quickly, because they are forked from a server that has already imported Cortex."""

import multiprocessing
import os
import signal
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any


class Child:
    """A process that runs a module-level function. `output` is a pipe with its standard output and standard error."""

    def __init__(self, run: Callable[..., object], *arguments: Any) -> None:
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload(
            ["cortex.app", "cortex.cli.main", "cortex.dispatch.catalog", "cortex.memory.embed.stub"]
        )
        reader, writer = context.Pipe(duplex=False)
        self._arguments = arguments  # keep a reference, or a barrier among them would be destroyed
        self._process = context.Process(target=_run_redirected, args=(writer, run, arguments))
        self._process.start()
        writer.close()
        self.output = os.fdopen(os.dup(reader.fileno()), "rb")
        reader.close()

    def is_running(self) -> bool:
        """Check whether the process is still running."""
        return self._process.is_alive()

    def kill(self, signum: signal.Signals = signal.SIGKILL) -> None:
        """Send a signal, unless the process has already exited."""
        if self._process.is_alive() and self._process.pid is not None:
            os.kill(self._process.pid, signum)

    def wait(self) -> tuple[int | None, str]:
        """Wait for the process to exit. Return its exit code and its unread output."""
        with self.output:
            rest = self.output.read().decode()
        self._process.join()
        return self._process.exitcode, rest


def _run_redirected(out: Connection, run: Callable[..., object], arguments: tuple[Any, ...]) -> None:
    for stream in (1, 2):
        os.dup2(out.fileno(), stream)
    out.close()
    run(*arguments)
