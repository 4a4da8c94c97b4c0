"""The `cortex stop` command, which stops the background processes."""

import os
import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import msgspec
import psutil
from msgspec import Struct

from cortex.base import channel, resident
from cortex.cli import background_embedding, exit_codes, terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.command_aliases import expand_alias
from cortex.cli.load_settings import load
from cortex.errors import TimedOut, Unavailable
from cortex.parts import PROCESS_ROLES, STOP_WORKERS
from cortex.settings import Settings

# Python with one of our modules or scripts, then the first word of the command. Later words may be a fact's text.
_COMMAND_LINE = re.compile(
    r"(?i)\S*python[\d.]*[tw]?(?:\.exe)?(?: -\w+)*? "
    r"(?:-m (cortex[\w.]*)|(?:\S*[/\\])?cortex(?:-memory)?(?:\.exe)?)(?= |$)"
    r"(?: --json| --\w+[ =]\S+)*(?: ([a-z-]+))?"
)
_ROLES = {
    "cortex.cli.resident": ("resident process", "`cortex stop`"),
    "cortex.cli.background_embedding": ("embedding", "`cortex stop`"),
    "cortex mcp": ("MCP server", "its client"),
    "cortex serve": ("server", "Ctrl-C or `kill`"),
    "cortex ui": ("dashboard", "Ctrl-C or `kill`"),
}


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
        return _print_processes(as_json=options.json)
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


class RunningProcess(msgspec.Struct, frozen=True):
    """A process, and what ends it."""

    pid: int
    role: str
    ends_with: str


def _print_processes(*, as_json: bool) -> int:
    roles = _ROLES | (PROCESS_ROLES.find() or {})
    processes = []
    for pid, line in sorted(_read_command_lines()):
        if pid != os.getpid() and (match := _COMMAND_LINE.match(line)):
            name = match[1] or "cortex"
            if name == "cortex" and match[2]:
                name += f" {expand_alias([match[2]])[0]}"
            processes.append(RunningProcess(pid, *roles.get(name, (name, "its task"))))
    if as_json:
        terminal.say_json(msgspec.json.encode({"processes": processes}).decode())
    else:
        lines = [f"{process.pid:>7}  {process.role:<16}  ends with {process.ends_with}" for process in processes]
        terminal.say(lines or ["no Cortex process was found"])
    return exit_codes.DONE


def _read_command_lines() -> Iterator[tuple[int, str]]:
    """Yield the id and the command line of each of this user's processes. Spaces appear only between arguments."""
    try:
        user = psutil.Process().username()
        processes = [process.info for process in psutil.process_iter(["pid", "ppid", "username", "cmdline"])]
    except (OSError, psutil.Error) as error:
        raise Unavailable(f"cannot list the processes: {error}", "run this outside the sandbox") from None
    own = [info for info in processes if info["username"] == user and info["cmdline"]]
    # On Windows, a virtual environment's Python is a launcher, which passes its arguments on to a child.
    launchers = [(info["ppid"], info["cmdline"][1:]) for info in own if sys.platform == "win32"]
    for info in own:
        if (info["pid"], info["cmdline"][1:]) not in launchers:
            yield info["pid"], " ".join(word.replace(" ", "_") for word in info["cmdline"])
