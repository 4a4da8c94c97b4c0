"""The `cortex` commands of the `notes` suite, which run as processes of their own."""

import json
import subprocess
import time
from collections.abc import Container, Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct

from cortex.base.system.python_command import build_python_command
from cortex.bench.month.client import extract_context
from cortex.errors import Unavailable

_COMMAND_SECONDS_MAX = 900
_START_SECONDS_MAX = 120
_POLL_SECONDS = 0.2


class CortexShell(Struct, frozen=True):
    """The folder and environment in which commands run."""

    folder: Path
    env: Mapping[str, str]

    def run(self, *arguments: str, data: str = "", ok_codes: Container[int] = (0,)) -> str:
        """Return the output of a command. Raises Unavailable if it fails, or has a nonzero code and no output."""
        try:
            done = subprocess.run(  # noqa: S603  # fixed commands
                build_python_command("-m", "cortex", *arguments),
                input=data,
                capture_output=True,
                encoding="utf-8",
                errors="replace",
                check=False,
                cwd=self.folder,
                env=self.env,
                timeout=_COMMAND_SECONDS_MAX,
            )
        except subprocess.TimeoutExpired:
            raise Unavailable(f"`cortex {arguments[0]}` took over {_COMMAND_SECONDS_MAX} s") from None
        if done.returncode not in ok_codes or (done.returncode and not done.stdout):
            reason = done.stderr or done.stdout  # with --json, an error goes to standard output
            raise Unavailable(f"`cortex {arguments[0]}` exited with {done.returncode}: {reason.strip()}")
        return done.stdout

    def run_hook(self, event: str, session: str, **fields: str) -> str:
        """Send one of Claude Code's events, and return the text that the hook adds for the model."""
        # Without `transcript_path`, the hook would take the client for Windsurf, which does not read CLAUDE.md.
        sent = {"session_id": session, "cwd": str(self.folder), "transcript_path": "", "hook_event_name": event}
        return extract_context(self.run("hook", "claude-code", event, data=json.dumps(sent | fields)))

    def read_status(self) -> dict[str, Any]:
        return dict(json.loads(self.run("status", "--json")))

    def start_resident(self) -> int:
        """Start the resident process and return its pid, which it publishes after loading the model."""
        deadline = time.monotonic() + _START_SECONDS_MAX
        while (pid := self.read_status()["resident_pid"]) is None:
            if time.monotonic() > deadline:
                raise Unavailable(f"the resident process did not start within {_START_SECONDS_MAX} s")
            time.sleep(_POLL_SECONDS)
        return int(pid)
