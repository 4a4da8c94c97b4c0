"""A write that a client's sandbox blocks names the fix. A read-only mount stands for the sandbox."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.neighbours.test_mount_namespaces import UNSHARE

from suites import needs_program, skip_for_privilege

pytestmark = needs_program("unshare", "apt-get install util-linux")

CORTEX = (sys.executable, "-P", "-m", "cortex")
STORE = ("store", "Orders ship on Friday")
CLAUDE_CODE = {"SANDBOX_RUNTIME": "1"}


@pytest.fixture
def home(tmp_path: Path) -> Path:
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        skip_for_privilege("cannot create a mount namespace")
    (tmp_path / "AGENTS.md").write_text("- Always indent with tabs in this repository\n")
    return tmp_path


def build_environ(home: Path) -> dict[str, str]:
    return {"PATH": os.environ["PATH"], "HOME": str(home), "CORTEX_RESIDENT": "off", "CORTEX_EMBEDDER_KIND": "none"}


def create_memory(home: Path) -> None:
    subprocess.run([*CORTEX, "store", "Refunds take a week"], env=build_environ(home), cwd=home, check=True)


def fail_to_write(home: Path, variables: dict[str, str], *words: str) -> str:
    script = 'mount --bind ~ ~ && mount -o remount,bind,ro ~ && cd ~ && exec "$@"'
    command = [*UNSHARE, "sh", "-c", script, "sh", *CORTEX, *words]
    done = subprocess.run(command, env=build_environ(home) | variables, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    return done.stdout + done.stderr


@pytest.mark.parametrize("words", [STORE, ("import", "AGENTS.md"), ("config", "set", "resident", "on"), ("pause",)])
def test_blocked_write_names_the_folder_to_allow(home: Path, words: tuple[str, ...]) -> None:
    create_memory(home)

    output = fail_to_write(home, CLAUDE_CODE, *words)

    assert f"add {home / '.cortex'} to sandbox.filesystem.allowWrite" in output


def test_missing_folder_must_be_created_first(home: Path) -> None:
    assert f"create {home / '.cortex'} and add it to" in fail_to_write(home, CLAUDE_CODE, *STORE)


def test_write_to_another_folder_needs_approval(home: Path) -> None:
    output = fail_to_write(home, CLAUDE_CODE, "model", "pull")

    assert "run this outside the sandbox" in output
    assert "allowWrite" not in output


@pytest.mark.parametrize(
    ("variables", "hint"),
    [
        ({"CODEX_THREAD_ID": "1"}, "sandbox_workspace_write.writable_roots"),
        ({"GEMINI_CLI": "1", "SEATBELT_PROFILE": "permissive-open"}, "tools.sandboxAllowedPaths"),
        ({"GEMINI_CLI": "1"}, "\n  ask for approval"),
        ({}, "make the file and its folder writable"),
    ],
)
def test_hint_suits_the_client(home: Path, variables: dict[str, str], hint: str) -> None:
    create_memory(home)

    assert hint in fail_to_write(home, variables, *STORE)
