"""A temporary home in which commands and hooks run in this process, without timers."""

import io
import json
import os
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from tests.cli.argv import drive
from tests.model.expected import Expected

from cortex.backup import archive
from cortex.base.system import child_process
from cortex.base.system.child_process import start_process
from cortex.hooks import command
from cortex.sync.rounds.device import DeviceLoop

_RAM_DISK = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
_TIME_LIMITS = (
    "cortex.base.limits.HOOK_SECONDS",
    "cortex.sync.rounds.loop.CONFIRM_SECONDS",
    "cortex.documents.following.steps.REFRESH_SECONDS",
    "cortex.hooks.unsaved_notes.UNSAVED_SECONDS",
)
_ENVIRONMENT = {
    "CORTEX_AGENT": "ana",
    "CORTEX_CODE_ENABLED": "off",
    "CORTEX_EMBEDDER_KIND": "none",
    "CORTEX_RESIDENT": "off",
    "CORTEX_VERIFY_EVERY_SECONDS": "0",
    "CORTEX_VERIFY_FULL_SECONDS": "0",
    "GIT_CONFIG_NOSYSTEM": "1",
}


def drive_with_passphrase(words: list[str]) -> tuple[int, bytes, bytes]:
    """Run a command line. Only archives get a passphrase, because it would encrypt the plain backups too."""
    with pytest.MonkeyPatch.context() as patch:
        if words[0] == "restore" or (words[0] == "backup" and "--all" in words):
            patch.setenv("CORTEX_BACKUP_PASSPHRASE", "a passphrase for tests")
        return drive(words)


class Sandbox:
    """The folders and the environment of one sequence."""

    def __init__(self) -> None:
        self._cleanup = ExitStack()
        folder = self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="cortex-model-", dir=_RAM_DISK))
        self.root = Path(folder).resolve()
        self.home = self.root / "ana"
        self.work = self.home / "shop"
        self.expected = Expected()
        # True once Cortex has reported a loss after which the model cannot predict the facts.
        self.is_over = False
        # The bytes of each file at its last scan, and the markers in them.
        self.scans: dict[Path, tuple[bytes, set[str]]] = {}
        self._background: list[list[str]] = []
        self._patch = self._cleanup.enter_context(pytest.MonkeyPatch.context())
        self.work.mkdir(parents=True)
        self._isolate()

    def _isolate(self) -> None:
        home = str(self.home)
        for name, value in {**_ENVIRONMENT, "HOME": home, "USERPROFILE": home}.items():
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
        self._patch.setattr("cortex.documents.watchlist.stamps._TICK_NS", 0)
        self._patch.setattr("cortex.documents.following.files._CHECKOUT_SECONDS", 0)
        # Deriving a backup's key is slow by design.
        self._patch.setattr(archive, "KDF_PASSES", 1)
        self._patch.setattr(archive, "KDF_MEMORY_BYTES", 1 << 20)

    @property
    def state_folder(self) -> Path:
        return self.home / ".cortex"

    def close(self) -> None:
        self._cleanup.close()

    def name_file(self, suffix: str) -> Path:
        return self.root / f"file{self.expected.take_number()}{suffix}"

    def run_command(self, *words: object, exit_codes: Sequence[int] = (0,)) -> tuple[int, str]:
        """Run a command line, and return its exit code and output."""
        code, out, err = drive_with_passphrase([str(word) for word in words])
        output = (out + err).decode()
        assert code in exit_codes, f"REFUSED: `cortex {words[0]}` exited with {code}: {output}"
        return code, output

    def call_hook(self, event: str, *options: str, **fields: str) -> str:
        """Run a hook of Claude Code and the background work that it starts. Return the hook's reply."""
        session = f"session-{self.expected.take_number()}"
        message = {"cwd": str(self.work), "session_id": session, "transcript_path": "", **fields}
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
