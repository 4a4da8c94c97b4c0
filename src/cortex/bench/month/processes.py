"""The `cortex` processes of a simulated user: their environment, their clock, and a fast way to start them."""

import gc
import importlib
import json
import os
import pkgutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NoReturn

from cortex.base.system.python_command import build_python_command
from cortex.bench.month import launcher
from cortex.bench.probe_process import NO_RESIDENT
from cortex.errors import Unavailable

# Only these variables are inherited. Others, such as CODEX_HOME, would point `cortex install` at the real user's files.
_INHERITED = ("PATH", "SYSTEMROOT", "COMSPEC", "LANG", "LC_", "LD_", "DYLD_", "PYTHON", "SSL_", "CORTEX_EMBEDDER_")
_PRELOADED_MODULES = (
    "cortex.cli.main",
    "cortex.cli.commands.mcp",
    "cortex.memory.embed.local",
    "cortex.dispatch.catalog",
)
_PRELOADED_PACKAGES = (
    "cortex.hooks",
    "cortex.integrations",
    "cortex.mcp",
    "cortex.memory",
    "cortex.sessions",
)


def preload_modules() -> None:
    """Import the modules that hooks and servers need, so that forked processes do not import them again."""
    names = list(_PRELOADED_MODULES)
    for package in map(importlib.import_module, _PRELOADED_PACKAGES):
        names += [module.name for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")]
    for name in names:
        with suppress(ImportError):  # The module needs an optional dependency.
            importlib.import_module(name)
    gc.freeze()


class CortexProcess:
    """A running `cortex`, with pipes to its standard input and output."""

    def __init__(self, user: SimulatedUser, arguments: Sequence[str], folder: Path, env: Mapping[str, str]) -> None:
        self._arguments = list(arguments)
        self._errors = tempfile.TemporaryFile(dir=user.home)  # noqa: SIM115 - `finish` closes it
        child_input, own_input = os.pipe()
        own_output, child_output = os.pipe()
        self._popen: subprocess.Popen[bytes] | None = None
        self._pid = 0
        if sys.platform == "linux" and user.forks:
            self._pid = os.fork()
            if self._pid == 0:
                self._run_forked(user, folder, env, (child_input, child_output, self._errors.fileno()))
        else:
            command = build_python_command("-m", launcher.__name__, str(user.shift_seconds), str(user.spool))
            self._popen = subprocess.Popen(  # noqa: S603 - our own launcher
                [*command, *arguments], stdin=child_input, stdout=child_output, stderr=self._errors, cwd=folder, env=env
            )
        os.close(child_input)
        os.close(child_output)
        self.input = os.fdopen(own_input, "wb")
        self.output = os.fdopen(own_output, "rb")

    def _run_forked(
        self, user: SimulatedUser, folder: Path, env: Mapping[str, str], streams: tuple[int, int, int]
    ) -> NoReturn:
        if sys.platform != "linux":
            raise NotImplementedError("forking is safe only on Linux")
        code = 1
        try:
            for number, descriptor in enumerate(streams):
                os.dup2(descriptor, number)
            os.closerange(len(streams), os.sysconf("SC_OPEN_MAX"))
            os.chdir(folder)
            os.environ.clear()
            os.environ.update(env)
            time.tzset()
            code = launcher.run_cortex(user.shift_seconds, user.spool, self._arguments)
            sys.stdout.flush()
        except BaseException:  # noqa: BLE001 - the child must never return into the player's code
            traceback.print_exc()
        finally:
            os._exit(code)

    def finish(self, data: bytes = b"") -> str:
        """Send the last input, wait for the exit and return the output. Raises Unavailable if the process failed."""
        with suppress(BrokenPipeError), self.input:
            self.input.write(data)
        with self.output, self._errors:
            output = self.output.read()
            code = self._popen.wait() if self._popen else os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])
            if code:
                self._errors.seek(0)
                reason = " ".join(self._errors.read().decode(errors="replace").splitlines()[-2:])
                raise Unavailable(f"`cortex {' '.join(self._arguments)}` exited with {code}: {reason}")
        return output.decode()


class SimulatedUser:
    """A home folder and a shifted clock. With `forks`, processes are forked from this one to skip imports."""

    def __init__(self, home: Path, *, forks: bool) -> None:
        self.home = home
        self.forks = forks
        self.spool = home / "background-commands.jsonl"
        self.shift_seconds = 0
        inherited = {name: value for name, value in os.environ.items() if name.upper().startswith(_INHERITED)}
        folders = dict.fromkeys(("HOME", "USERPROFILE", "APPDATA", "LOCALAPPDATA", "TMPDIR", "TEMP"), str(home))
        self.env = inherited | folders | {"TZ": "UTC0", "GIT_CONFIG_NOSYSTEM": "1", **NO_RESIDENT}

    def set_clock(self, moment: datetime) -> None:
        self.shift_seconds = round(moment.timestamp() - time.time())

    def read_clock(self) -> datetime:
        return datetime.fromtimestamp(time.time() + self.shift_seconds, UTC)

    def start(self, arguments: Sequence[str], folder: Path, env: Mapping[str, str]) -> CortexProcess:
        return CortexProcess(self, arguments, folder, {**self.env, **env})

    def run(self, arguments: Sequence[str], folder: Path, env: Mapping[str, str], data: bytes = b"") -> str:
        """Run `cortex`, then any background commands that it queued. Return the output of `cortex` itself."""
        output = self.start(arguments, folder, env).finish(data)
        self.run_background_commands()
        return output

    def run_background_commands(self) -> None:
        while self.spool.exists():
            lines = self.spool.read_text(encoding="utf-8").splitlines()
            self.spool.unlink()
            for arguments, folder, env in map(json.loads, lines):
                self.start(arguments, Path(folder), env).finish()
