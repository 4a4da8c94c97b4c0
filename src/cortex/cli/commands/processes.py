"""`cortex stop --list`, which finds the user's Cortex processes by their command lines."""

import os
import re
import sys
from collections.abc import Iterator

import msgspec
import psutil

from cortex.cli import exit_codes, terminal
from cortex.cli.command_aliases import expand_alias
from cortex.errors import Unavailable
from cortex.parts import PROCESS_ROLES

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


class RunningProcess(msgspec.Struct, frozen=True):
    """A process, and what ends it."""

    pid: int
    role: str
    ends_with: str


def print_processes(*, as_json: bool) -> int:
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
