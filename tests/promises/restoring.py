"""A machine for the tests of backups and restores, driven through the command line and the Python API."""

import json
import os
import random
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest
from tests.cli.argv import run
from tests.hook_timeouts import PATIENT_CORTEX

import forked
from cortex.backup import archive

PAGE_BYTES = 4096


def set_up_machine(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Make `folder` the user's home, and return the Cortex home in it."""
    for name in list(os.environ):
        if name.startswith("CORTEX_"):
            monkeypatch.delenv(name)
    variables = {
        "HOME": str(folder),
        "USERPROFILE": str(folder),
        "CORTEX_PROJECT": "here",
        "CORTEX_RESIDENT": "off",
        "CORTEX_CODE_WORKER": "off",
        "CORTEX_EMBEDDER_KIND": "none",
        "CORTEX_BACKUP_PASSPHRASE": "olive",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(archive, "KDF_MEMORY_BYTES", 8 << 10)
    (folder / "work").mkdir()
    monkeypatch.chdir(folder / "work")
    return folder / ".cortex"


def ask(*words: str, code: int = 0) -> Any:
    """Run a command. `backup FILE` runs without the machine's passphrase, so that the file is a plain copy."""
    with pytest.MonkeyPatch.context() as patch:
        if words[0] == "backup" and "--all" not in words and not words[1].endswith("/"):
            patch.delenv("CORTEX_BACKUP_PASSPHRASE", raising=False)
        answer = run(["--json", *words])
    assert code == answer.exit_code, (answer.body, answer.stderr)
    return answer.body


def store(text: str, *options: str) -> str:
    return ask("store", text, *options)["id"]


def list_texts() -> list[str]:
    return sorted(fact["content"] for fact in ask("list", "--all-projects")["facts"])


def find_id(word: str) -> str:
    return next(fact["id"] for fact in ask("list", "--all-projects")["facts"] if word in fact["content"])


def run_hook(name: str, **fields: str) -> str:
    event = {"hook_event_name": name, "session_id": "one", "cwd": str(Path.cwd()), "source": "startup", **fields}
    return forked.check_output([*PATIENT_CORTEX, "hook", "claude-code", name], input=json.dumps(event), text=True)


def write_note(name: str, text: str) -> Path:
    path = Path("notes", name)
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    return path


def read_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def list_root_pages(database: Path) -> dict[str, int]:
    with closing(apsw.Connection(str(database))) as tx:
        return {"sqlite_schema": 1} | dict(tx.execute("SELECT name, rootpage FROM sqlite_schema WHERE rootpage"))


def destroy_root_page(database: Path, name: str, *, with_garbage: bool = False) -> None:
    page = list_root_pages(database)[name]
    with database.open("r+b") as file:
        file.seek((page - 1) * PAGE_BYTES)
        file.write(random.Random(name).randbytes(PAGE_BYTES) if with_garbage else bytes(PAGE_BYTES))
