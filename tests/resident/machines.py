"""A user's home in which real `cortex` processes run, with and without the resident process."""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import forked
import local_model
from cortex import settings
from cortex.base import resident, times
from cortex.cli.commands.stop import stop_background
from memory_harness import Clock, Memory

SECONDS = 120
# The entry point, with a record of what it imports. A loaded machine must not make the client give up waiting.
CORTEX = """
import os, sys

class Recorder:
    handle = os.open(sys.argv.pop(1), os.O_WRONLY)

    def find_spec(self, name, *_):
        os.write(self.handle, name.encode() + b" ")

sys.meta_path.insert(0, Recorder())
from cortex.__main__ import main
from cortex.cli import thin_client
seconds = float(os.environ.pop("PATIENCE", 100))
thin_client.ACCEPT_SECONDS = thin_client.HOOK_ACCEPT_SECONDS = thin_client.SILENCE_SECONDS = seconds
if "msgspec" in sys.modules:  # a fork has imported everything, so its imports do not show where the command ran
    exit_with = thin_client._exit_with
    thin_client._exit_with = lambda *a, **k: (os.write(Recorder.handle, b"FORWARDED "), exit_with(*a, **k))
exec(os.environ.pop("BEFORE", ""))
sys.exit(main())
"""


def wait_until(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


def is_gone(pid: int) -> bool:
    """Check whether a process has exited. A zombie counts, because a container may never reap orphans."""
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True, check=False).stdout
    return state.strip()[:1] in ("", "Z")


def has_open(pid: int, path: Path) -> bool:
    """Whether a process has the file open. Needs /proc."""
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # the descriptor was closed meanwhile
            if link.readlink() == path:
                return True
    return False


@dataclass(frozen=True)
class Outcome:
    code: int
    out: bytes
    err: bytes
    modules: frozenset[str] | None = field(compare=False, repr=False)
    was_forwarded: bool = field(compare=False)

    def read_json(self) -> Any:
        assert self.code == 0, self
        return json.loads(self.out)


class Machine:
    """`folder` is the user's home. Commands run in `work` unless a test names another folder."""

    def __init__(self, folder: Path, *, model: bool = False) -> None:
        self.folder = folder
        self.home = folder / ".cortex"
        self.work = folder / "work"
        self.work.mkdir()
        self.home.mkdir(mode=0o700)
        self.db = self.home / "cortex.db"
        dropped = ("CORTEX_", "CURSOR_", "NO_COLOR", "COLUMNS", "LINES", "PYTHONDONTWRITEBYTECODE")
        self.environ = {name: value for name, value in os.environ.items() if not name.startswith(dropped)}
        self.environ |= {"HOME": str(folder), "TERM": "xterm", "CORTEX_RESIDENT": "on", "CORTEX_PROJECT": "work"}
        self.environ |= {"CORTEX_CODE_DEADLINE_MS": "120000", "CORTEX_EMBEDDER_TIMEOUT_MS": "120000"}
        self.environ |= (
            {"CORTEX_EMBEDDER_FOLDER": str(local_model.MODELS)} if model else {"CORTEX_EMBEDDER_KIND": "none"}
        )

    @contextmanager
    def open(self, db: Path | None = None) -> Iterator[Memory]:
        """Open the memory with a clock set two days back, so that printed ages do not change during a test."""
        with Memory(
            db or self.db, self.home, Clock(times.add_seconds(times.now(), seconds=-2.5 * 86_400)), embedder_kind="none"
        ) as memory:
            memory.hold_background()
            yield memory

    @contextmanager
    def start(
        self, *words: str, cwd: Path | None = None, env: Any = None, fresh: bool = True, **streams: Any
    ) -> Iterator[Any]:
        """Start a command, and yield its process. `process.finish(data)` sends the input and returns the outcome.

        Without `fresh` the command runs in a fork, whose outcome has no `modules`.
        """
        with tempfile.NamedTemporaryFile() as record:
            command = [sys.executable, "-P", "-c", CORTEX, record.name, *words]
            streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE) | streams
            environ = {name: value for name, value in (self.environ | (env or {})).items() if value is not None}
            with forked.Popen(command, cwd=cwd or self.work, env=environ, fresh=fresh, **streams) as process:

                def finish(data: bytes | None = None) -> Outcome:
                    out, err = process.communicate(data, SECONDS)
                    names = frozenset(Path(record.name).read_text().split())
                    was_forwarded = "FORWARDED" in names if process.is_fork else "msgspec" not in names
                    return Outcome(process.returncode, out or b"", err or b"", names if fresh else None, was_forwarded)

                process.finish = finish
                try:
                    yield process
                finally:
                    process.kill()

    def run(self, *words: str, data: bytes | None = None, **options: Any) -> Outcome:
        with self.start(*words, **options) as process:
            return process.finish(data)

    def run_alone(self, *words: str, env: Any = None, fresh: bool = False, **options: Any) -> Outcome:
        return self.run(*words, env={**(env or {}), "CORTEX_RESIDENT": "off"}, fresh=fresh, **options)

    def run_at_terminal(self, *words: str, columns: int = 80, typed: bytes = b"", **options: Any) -> Outcome:
        """Run a command with all three streams on one pseudo-terminal. `out` is the terminal's output."""
        import termios

        screen, terminal = os.openpty()
        termios.tcsetwinsize(terminal, (24, columns))
        shown = b""
        with self.start(*words, stdin=terminal, stdout=terminal, stderr=terminal, **options) as process:
            os.close(terminal)
            os.write(screen, typed)
            with suppress(OSError):  # Linux raises EIO when the terminal closes
                while block := os.read(screen, 65_536):
                    shown += block
            os.close(screen)
            outcome = process.finish()
        return replace(outcome, out=shown, err=b"")

    def hook(self, event: str, *options: str, env: Any = None, **fields: Any) -> Outcome:
        payload = {"session_id": "one", "transcript_path": "/missing", "cwd": str(self.work), **fields}
        return self.run("hook", "claude-code", event, *options, data=json.dumps(payload).encode(), env=env)

    def hook_in_time(self, event: str, *options: str, **fields: Any) -> Outcome:
        """Retry a hook in new sessions until it replies. On a busy machine it may hit its two-second timeout."""

        def answer() -> Outcome | None:
            outcome = self.hook(event, *options, session_id=os.urandom(8).hex(), **fields)
            return outcome if outcome.out else None

        return wait_until(answer)

    def start_resident(self) -> int:
        """Start the resident process by running a command, and wait until it is ready."""
        assert self.run("projects", fresh=False).code == 0
        return wait_until(self.find_pid)

    def find_pid(self) -> int | None:
        return resident.find_pid(self.home)

    def list_contents(self) -> list[str]:
        return [fact["content"] for fact in self.run_alone("list", "--json", "--limit=1000").read_json()["facts"]]

    def close(self) -> None:
        stop_background(settings.load(environ=self.environ, cwd=self.folder))
