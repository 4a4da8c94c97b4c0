"""The system under test: a user's laptop and, optionally, a server with a colleague. All run in this process.

The laptop works alone, is a device that syncs with the server as its hub, or is the server's client.
"""

import io
import json
import os
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from tests.cli.argv import drive
from tests.cluster.sync.sites import Site
from tests.model.expected import Expected, State, Statement

import cortex
from cortex.backup import archive
from cortex.base.system import child_process
from cortex.base.system.child_process import start_process
from cortex.cluster.sync.device import DeviceLoop
from cortex.integrations.hooks import command, error_log

if TYPE_CHECKING:
    from tests.model.sources import Source

_RAM_DISK = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
_TIME_LIMITS = (
    "cortex.base.limits.HOOK_SECONDS",
    "cortex.cluster.sync.loop.CONFIRM_SECONDS",
    "cortex.ingest.following.steps.REFRESH_SECONDS",
    "cortex.integrations.hooks.unsaved_notes.UNSAVED_SECONDS",
)
_ENVIRONMENT = {
    "CORTEX_AGENT": "ana",
    "CORTEX_CODE_ENABLED": "off",
    "CORTEX_EMBEDDER_KIND": "none",
    "CORTEX_RESIDENT": "off",
    "CORTEX_VERIFY_EVERY_SECONDS": "0",
    "CORTEX_VERIFY_FULL_SECONDS": "0",
    "CORTEX_BACKUP_PASSPHRASE": "a passphrase for tests",
    "GIT_CONFIG_NOSYSTEM": "1",
}


@dataclass(frozen=True)
class Backup:
    """A backup file, and what was true when it was written."""

    path: Path
    states: dict[Statement, State]
    project: str
    export: Path | None
    decisions: int
    has_private: bool
    is_user_private: bool


class World:
    """The real databases and files of one sequence, and the expectations about them."""

    def __init__(self) -> None:
        self._cleanup = ExitStack()
        folder = self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="cortex-model-", dir=_RAM_DISK))
        self.root = Path(folder).resolve()
        self.home = self.root / "ana"
        self.work = self.home / "shop"
        self.state_folder = self.home / ".cortex"
        self.shared_db = self.state_folder / "cortex.db"
        self.private_db = self.state_folder / "cortex.db.private"
        self.project = "shop"
        self.expected = Expected()
        self.sources: dict[str, Source] = {}
        self.server: Site | None = None
        self.is_device = False
        self.is_client = False
        self.colleague: Any = None
        self.backup: Backup | None = None
        self.export: Path | None = None
        self.is_user_private = False
        self.are_episodes_private = False
        # The number of decisions, such as retractions and erasures, whose only record a deleted database would lose.
        self.decisions = 0
        # The markers that a client has shared from its private database.
        self.client_shares: set[str] = set()
        # True once Cortex has reported a loss after which the model cannot predict the facts.
        self.is_over = False
        # The bytes of each file at its last scan, and the markers in them.
        self.scans: dict[Path, tuple[bytes, set[str]]] = {}
        self._memory: Any = None
        self._background: list[list[str]] = []
        self._patch = self._cleanup.enter_context(pytest.MonkeyPatch.context())
        self._opened = ExitStack()
        self.work.mkdir(parents=True)
        self._isolate()

    def _isolate(self) -> None:
        home = str(self.home)
        for name, value in {**_ENVIRONMENT, "HOME": home, "USERPROFILE": home, "CORTEX_PROJECT": self.project}.items():
            self._patch.setenv(name, value)
        for name in (
            "CLAUDE_CONFIG_DIR",
            "CLAUDE_PROJECT_DIR",
            "CODEX_HOME",
            "CURSOR_VERSION",
            "GEMINI_CLI_HOME",
            "XDG_CONFIG_HOME",
        ):
            self._patch.delenv(name, raising=False)
        self._patch.chdir(self.work)
        # A sequence must replay exactly, so nothing may depend on a timer or on the machine's load.
        self._patch.setattr(DeviceLoop, "start", lambda _: None)
        for name in _TIME_LIMITS:
            self._patch.setattr(name, 120)
        # Cortex rereads a file that changed within the last tick of the clock. The sources give theirs exact times.
        self._patch.setattr("cortex.importers.following.stamps._TICK_NS", 0)
        self._patch.setattr("cortex.ingest.following.files._CHECKOUT_SECONDS", 0)
        # Deriving a backup's key is slow by design.
        self._patch.setattr(archive, "KDF_PASSES", 1)
        self._patch.setattr(archive, "KDF_MEMORY_BYTES", 1 << 20)

    @property
    def memory(self) -> Any:
        """The user's memory, through the Python API."""
        if self._memory is None:
            self._memory = self._opened.enter_context(cortex.open())
        return self._memory

    def close_memory(self) -> None:
        self._memory = None
        self._opened.close()

    def close(self) -> None:
        with self._cleanup:
            self.close_memory()

    def use_project(self, name: str) -> None:
        self.close_memory()
        self.project = name
        self._patch.setenv("CORTEX_PROJECT", name)

    def name_file(self, suffix: str) -> Path:
        return self.root / f"file{self.expected.take_number()}{suffix}"

    def _start_server(self) -> str:
        """Start the server, connect the colleague, and return the laptop's API key."""
        self.server = Site(self.root / "hub", "node", verify_every_seconds=0, verify_full_seconds=0).serve()
        self._cleanup.callback(self.server.close)
        key = self.server.make_key(name="bo", scopes=["admin"])
        client = cortex.open(self.server.url, key=key, agent="bo", home=self.root / "bo")
        self.colleague = self._cleanup.enter_context(client)
        return self.server.make_key(name="laptop", scopes=["admin"])

    def connect_hub(self) -> None:
        key = self._start_server()
        self.memory.set_hub(self.server.url, key=key)
        self.is_device = True
        self.is_user_private = True
        self.are_episodes_private = True

    def connect_as_client(self) -> None:
        """Become a new client, which has no database until an action needs the private one."""
        self._patch.setenv("CORTEX_KEY", self._start_server())
        self._patch.setenv("CORTEX_URL", self.server.url)
        self.is_client = True

    def run_command(self, *words: object, exit_codes: Sequence[int] = (0,)) -> tuple[int, str]:
        """Run a command line, and return its exit code and output."""
        code, out, err = drive([str(word) for word in words])
        output = (out + err).decode()
        assert code in exit_codes, f"REFUSED: `cortex {words[0]}` exited with {code}: {output}"
        return code, output

    def run_hook(self, event: str, **fields: str) -> str:
        """Run a hook of Claude Code and the background work that it starts. Return the hook's reply."""
        session = f"session-{self.expected.take_number()}"
        message = {"cwd": str(self.work), "session_id": session, "transcript_path": "", **fields}
        options = ["--follow-memory"] if "memory" in self.sources else []
        reply = io.TextIOWrapper(io.BytesIO())
        with (
            mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(json.dumps(message).encode()))),
            mock.patch.object(child_process, "start_process", self._start_in_process),
            mock.patch("gc.set_threshold"),
            redirect_stdout(reply),
        ):
            command.answer(["claude-code", event, *options])
            while self._background:
                command.answer(self._background.pop())
        errors = error_log.read_lines(self.state_folder)
        assert not errors, f"HOOK: {errors}"
        return reply.buffer.getvalue().decode()

    def _start_in_process(self, words: list[str], **options: Any) -> Any:
        """Stand in for the start of a hook's background process, which would cost as much as twenty actions."""
        if "--followed" in words:  # the hook waits for this one
            command.answer(words[words.index("--waiting") :])
        elif "--waiting" in words:
            self._background.append(words[words.index("--waiting") :])
        elif list(words[-2:]) != ["hub", "sync"]:  # syncing is an action of its own
            return start_process(words, **options)
        return SimpleNamespace(poll=lambda: 0, returncode=0)
