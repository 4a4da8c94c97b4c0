"""Processes of tests that begin at once: they are forked from one that has imported Cortex."""

import multiprocessing
import os
import signal
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any


class Child:
    """A process that runs a function of some module. What it prints, complaints too, is read from `said`."""

    def __init__(self, run: Callable[..., object], *arguments: Any) -> None:
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload(
            ["cortex.app", "cortex.cli.main", "cortex.dispatch.catalog", "cortex.retrieval.embed.stub"]
        )
        reading, writing = context.Pipe(duplex=False)
        self._arguments = arguments  # a barrier is gone once nobody here holds it
        self._process = context.Process(target=_begin, args=(writing, run, arguments))
        self._process.start()
        writing.close()
        self.said = os.fdopen(os.dup(reading.fileno()), "rb")
        reading.close()

    def runs(self) -> bool:
        """Whether it has not ended yet."""
        return self._process.is_alive()

    def kill(self, how: signal.Signals = signal.SIGKILL) -> None:
        """Send a signal. Safe where it has ended."""
        if self._process.is_alive() and self._process.pid is not None:
            os.kill(self._process.pid, how)

    def end(self) -> tuple[int | None, str]:
        """Its exit code, and what it said that nobody has read yet, once it has ended by itself or by a signal."""
        with self.said:
            rest = self.said.read().decode()
        self._process.join()
        return self._process.exitcode, rest


def _begin(out: Connection, run: Callable[..., object], arguments: tuple[Any, ...]) -> None:
    for stream in (1, 2):
        os.dup2(out.fileno(), stream)
    out.close()
    run(*arguments)
