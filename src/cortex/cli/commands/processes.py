"""`cortex stop --list`, which finds the user's Cortex processes by their command lines."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from cortex.base import resident
from cortex.cli import exit_codes, terminal
from cortex.cli.command_aliases import expand_alias
from cortex.errors import Unavailable
from cortex.parts import PROCESS_ROLES

_PS_SECONDS_MAX = 20
# Python with one of our modules or scripts, then the first word of the command. Later words may be a fact's text.
_COMMAND_LINE = re.compile(
    r"(?i)\S*python[\d.]*t?(?: -\w+)*? (?:-m (cortex[\w.]*)|(?:\S*/)?cortex(?:-memory)?)(?= |$)"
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


def print_processes(home: Path, *, as_json: bool) -> int:
    roles = _ROLES | (PROCESS_ROLES.find() or {})
    processes = []
    for pid, line in sorted(_read_command_lines(home)):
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
    if os.name == "nt":
        terminal.note(["on Windows, only the resident process is listed; Task Manager shows the others"])
        return exit_codes.REFUSED
    return exit_codes.DONE


def _read_command_lines(home: Path) -> Iterator[tuple[int, str]]:
    if sys.platform == "win32":
        if (resident_pid := resident.find_pid(home)) is not None:
            yield resident_pid, "python -m cortex.cli.resident"
    elif sys.platform == "linux":  # a container may have no `ps`
        for folder in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # the process has exited
                if folder.stat().st_uid == os.getuid():
                    line = os.fsdecode((folder / "cmdline").read_bytes())
                    yield int(folder.name), line.replace(" ", "_").replace("\0", " ")
    else:
        try:
            listed = subprocess.check_output(["/bin/ps", "-xww", "-o", "pid=", "-o", "args="], timeout=_PS_SECONDS_MAX)
        except (OSError, subprocess.SubprocessError) as error:
            raise Unavailable(f"cannot list the processes: {error}", "run this outside the sandbox") from None
        for pid, line in re.findall(r"(?m)^ *(\d+) (.*)", os.fsdecode(listed)):
            yield int(pid), line
