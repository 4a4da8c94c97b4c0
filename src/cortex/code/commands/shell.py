"""Running a shell command with limits on time and output, and killing its child processes afterwards."""

import os
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cortex.base.quoting import strip_terminal_escapes
from cortex.base.system.child_process import kill_process_group
from cortex.code.commands.model import RunOutcome

OUTPUT_BYTES_MAX = 256 << 20
KEPT_START_BYTES = 16 << 10
KEPT_END_BYTES = 48 << 10

_POLL_SECONDS = 0.05
_DRAIN_SECONDS = 5
# Standard input is a pipe that is never written to. If Cortex is killed, the pipe closes and this script kills the
# process group.
_SUPERVISOR = 'exec 3<&0 </dev/null; (read _ <&3; kill -9 0) >/dev/null 2>&1 & exec /bin/sh -c "$1" 3<&-'


class ShellResult(NamedTuple):
    """The result of a shell command. `exit_code` is None if the command was killed at a limit."""

    outcome: RunOutcome
    exit_code: int | None
    output: str


class _OutputReader(threading.Thread):
    """A thread that drains a pipe and keeps only the start and the end of the output."""

    def __init__(self, handle: int) -> None:
        super().__init__(name="cortex-command-output", daemon=True)
        self.size = 0
        self._pipe = os.dup(handle)
        self._buffer = bytearray()

    def run(self) -> None:
        while self.size <= OUTPUT_BYTES_MAX and (chunk := os.read(self._pipe, 1 << 16)):
            self.size += len(chunk)
            self._buffer += chunk
            del self._buffer[KEPT_START_BYTES:-KEPT_END_BYTES]
        os.close(self._pipe)

    def read_text(self) -> str:
        output = bytes(self._buffer)
        gap = f"\n[{self.size - len(output):,} bytes left out]\n" if self.size > len(output) else ""
        text = (output[:KEPT_START_BYTES] + gap.encode() + output[KEPT_START_BYTES:]).decode("utf-8", "replace")
        return strip_terminal_escapes(text)


def run_shell(
    command: str, folder: Path, environ: Mapping[str, str], seconds: float, check_cancelled: Callable[[], None]
) -> ShellResult:
    """Run a command and capture stdout and stderr together. Raises OSError if it cannot be started."""
    deadline = time.monotonic() + seconds
    is_windows = os.name == "nt"
    # The command is a shell line by design: only the local user or an admin can set it.
    with subprocess.Popen(  # noqa: S603
        command if is_windows else ["/bin/sh", "-c", _SUPERVISOR, "sh", command],
        shell=is_windows,  # nosec B602
        cwd=folder,
        env=environ,
        stdin=subprocess.DEVNULL if is_windows else subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    ) as process:
        assert process.stdout is not None
        reader = _OutputReader(process.stdout.fileno())
        try:
            reader.start()
            while (code := process.poll()) is None and time.monotonic() < deadline and reader.size <= OUTPUT_BYTES_MAX:
                check_cancelled()
                with suppress(subprocess.TimeoutExpired):
                    process.wait(_POLL_SECONDS)
        finally:
            kill_process_group(process.pid)
    reader.join(_DRAIN_SECONDS)  # a daemon that left the group may keep the pipe open
    if reader.size > OUTPUT_BYTES_MAX:
        return ShellResult("too_much_output", None, reader.read_text())
    if code is None:
        return ShellResult("timeout", None, reader.read_text())
    return ShellResult("failed" if code else "passed", code, reader.read_text())
