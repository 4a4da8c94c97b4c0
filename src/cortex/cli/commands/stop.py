"""`cortex stop`: end the background processes."""

import os
import signal
from pathlib import Path

import click
import msgspec
from msgspec import Struct

from cortex.base import resident
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, globals_of
from cortex.cli.load_settings import load
from cortex.code.worker.launch import stop_workers
from cortex.errors import TimedOut, Unavailable
from cortex.settings import Settings


class StoppedProcesses(Struct, frozen=True, kw_only=True):
    """The ids of the processes that were ended."""

    resident: list[int]
    code_worker: list[int]

    def describe(self) -> list[str]:
        """One line for each process."""
        processes = (("resident process", self.resident), ("code worker", self.code_worker))
        return [f"stopped the {name} (process {pid})" for name, pids in processes for pid in pids]


@click.command(cls=CommandLine)
@click.pass_context
def stop(ctx: click.Context) -> None:
    """Stop the resident process and the code worker.

    Nothing is lost. The next command or hook that needs one of them starts it again.
    """
    options = globals_of(ctx)
    stopped = stop_background(load(options).settings)
    if options.json:
        terminal.say_json(msgspec.json.encode(stopped).decode())
    else:
        terminal.say(stopped.describe() or ["no background process was running"])


def stop_background(settings: Settings) -> StoppedProcesses:
    """End both processes and wait for that. Raises Unavailable if one cannot be reached."""
    try:
        # In this order, since a command in the resident process would start the worker again.
        resident.await_start(settings.home)
        try:
            residents = _stop_resident(settings.home)
        finally:
            workers = stop_workers(settings.code_folder)
        return StoppedProcesses(resident=residents, code_worker=workers)
    except OSError as error:
        reason = f"cannot reach the background processes: {error.strerror}"
        raise Unavailable(reason, "run `cortex stop` outside the sandbox") from None


def _stop_resident(home: Path) -> list[int]:
    """Kill a process that hangs. Its id can be trusted, since it still holds the lock in which it wrote it."""
    try:
        return resident.stop(home)
    except TimedOut:
        if (pid := resident.find_pid(home)) is None:
            raise
        os.kill(pid, getattr(signal, "SIGKILL", signal.SIGTERM))
        return [pid]
