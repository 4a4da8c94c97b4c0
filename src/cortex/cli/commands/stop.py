"""The `cortex stop` command, which stops the background processes."""

import os
import signal
import sys
from pathlib import Path

import click
import msgspec
from msgspec import Struct

from cortex.base import channel, resident
from cortex.cli import background_embedding, terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load
from cortex.errors import TimedOut, Unavailable
from cortex.parts import STOP_WORKERS
from cortex.settings import Settings


class StoppedProcesses(Struct, frozen=True, kw_only=True):
    """The ids of the stopped processes, and whether an import was still being embedded."""

    resident: list[int]
    code_worker: list[int]
    embedding: bool = False

    def describe(self) -> list[str]:
        processes = (("resident process", self.resident), ("code worker", self.code_worker))
        lines = [f"stopped the {name} (process {pid})" for name, pids in processes for pid in pids]
        if self.embedding:
            lines.append("stopped embedding the imported facts; `cortex embed` finishes that")
        return lines


@click.command(cls=CommandLine)
@click.option("--list", "list_only", is_flag=True, help="Only list all your Cortex processes, as `cortex ps` does.")
@click.pass_context
def stop(ctx: click.Context, *, list_only: bool) -> int:
    """Stop Cortex's background processes.

    These are the resident process, the code worker, and the embedding after an import. No data is lost, and the next
    command or hook that needs one of the first two starts it again.
    """
    options = read_globals(ctx)
    if list_only:
        from cortex.cli.commands.processes import print_processes  # stopping does not need it

        return print_processes(as_json=options.json)
    stopped = stop_background(load(options).settings)
    if options.json:
        terminal.say_json(msgspec.json.encode(stopped).decode())
    else:
        terminal.say(stopped.describe() or ["no background process was running"])
    return 0


def stop_background(settings: Settings) -> StoppedProcesses:
    """Stop the processes and wait for them to exit. Raise Unavailable if one cannot be reached."""
    try:
        embedding = background_embedding.stop(settings.home)
        # Stop the resident process first, because a command running in it could restart the worker.
        resident.await_start(settings.home)
        try:
            residents = _stop_resident(settings.home)
        finally:
            stop_workers = STOP_WORKERS.find()
            workers = stop_workers(settings.code_folder) if stop_workers else []
        return StoppedProcesses(resident=residents, code_worker=workers, embedding=embedding)
    except OSError as error:
        reason = f"cannot reach the background processes: {error.strerror}"
        raise Unavailable(reason, "run `cortex stop` outside the sandbox") from None


def _stop_resident(home: Path) -> list[int]:
    """Stop the resident process, and kill it if it hangs.

    Its pid cannot be stale, because the process still holds the lock on the file that contains the pid.
    """
    try:
        return resident.stop(home)
    except TimedOut:
        # Without /proc, the pid may be from another container.
        if (pid := resident.find_pid(home)) is None or (sys.platform == "linux" and not channel.read_namespace("pid")):
            raise
        os.kill(pid, getattr(signal, "SIGKILL", signal.SIGTERM))
        return [pid]
