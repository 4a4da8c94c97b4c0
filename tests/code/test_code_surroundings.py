"""Secrets, fixtures, programs and client worktrees must not distort query results."""

import os
import sys
from pathlib import Path

import msgspec
import pytest

from cortex.code.answers import inquiry
from cortex.code.answers import questions as ask
from cortex.code.search.jobs import SearchCode
from cortex.code.workspaces.jobs import CreateWorkspace, IndexCode
from cortex.errors import Forbidden
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Permissions
from repositories import Repository

BILLING = {"billing.py": "def charge(amount): pass\n"}
KEY_HEADER = "-----BEGIN " + "PRIVATE KEY"


def test_a_reading_key_gets_no_secrets_file_from_any_question(repository: Repository) -> None:
    secrets = {".env": "TOKEN=hunter2", "cloud.json": f'{{\n"private_key": "{KEY_HEADER} hunter2",\n"id": 1}}'}
    project = repository.write(BILLING | secrets).ask(CreateWorkspace(name="shop")).project
    reader = {"folder": None, "grant": Permissions("read", ProjectAccess((project,)), key="k")}

    for question in (ask.ShowCode(name=".env"), ask.ShowCode(name="cloud.json", from_line=3)):
        with pytest.raises(Forbidden, match="secrets file"):
            repository.ask(question, **reader)
    for question in (ask.OutlineCode(name="cloud.json"), SearchCode(query="(pair) @pair", language="json")):
        assert b"hunter2" not in msgspec.json.encode(repository.ask(question, **reader))
    assert repository.ask(ask.ShowCode(name="charge"), **reader).units[0].source == "def charge(amount): pass"
    assert secrets[".env"] == repository.ask(ask.ShowCode(name=".env")).units[0].source


def test_committed_files_that_look_like_a_repository_are_only_files(repository: Repository, tmp_path: Path) -> None:
    Repository(tmp_path / "other", repository.home).write(BILLING).commit()
    repository.write({"fixture/HEAD": "ref: refs/heads/main\n", "fixture/commondir": "../../other/.git\n"}).commit()

    status = repository.ask(IndexCode(), folder=repository.root / "fixture")

    assert status.tree.root == str(repository.root)
    assert status.units == 0


@pytest.mark.skipif(sys.platform == "win32", reason="uses a shell script")
def test_a_program_named_git_in_the_current_folder_is_not_run(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository.write({"git": "#!/bin/sh\nexit 9\n"}).commit()
    (repository.root / "git").chmod(0o755)
    monkeypatch.chdir(repository.root)
    monkeypatch.setenv("PATH", ".", prepend=os.pathsep)

    assert repository.ask(IndexCode()).tree.notes == []


def test_query_in_an_ignored_folder_gets_a_note(repository: Repository) -> None:
    repository.write(BILLING | {".gitignore": "scratch/", "scratch/try.py": "import billing\nbilling.charge(1)"})

    answer = repository.ask(ask.FindCallers(name="charge"), folder=repository.root / "scratch")

    assert answer.notes == ["The tree has no file in the current folder, scratch. Ignored files are left out."]


def test_a_name_is_looked_for_in_every_file_that_is_not_parsed(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inquiry, "_SEARCHED_FILES_MAX", 1)
    repository.write({"pay.js": "function pay() {}", "a.js": "other();" * 999, "z.js": "pay();" * 999})

    assert [file.path for file in repository.ask(ask.FindCallers(name="pay")).unparsed] == ["z.js"]


def test_codex_and_cursor_worktrees_are_distinguished(repository: Repository, tmp_path: Path) -> None:
    repository.write(BILLING).commit()
    for number, place in enumerate(
        (".codex/worktrees/1a2b/shop", ".codex/worktrees/3c4d/shop", ".cursor/worktrees/shop/xyz")
    ):
        repository.git("worktree", "add", "-q", "--detach", str(tmp_path / place))
        (tmp_path / place / "billing.py").write_text(f"def charge(amount): return {number}\n")

    shown = repository.ask(ask.ShowCode(name="charge", tree="3c4d/shop"), folder=tmp_path / place)
    notes = repository.ask(ask.DescribeEdit(paths=["billing.py"]), folder=tmp_path / place)

    assert shown.tree.workspace == "shop"
    assert shown.units[0].source == "def charge(amount): return 1"
    assert "worktree 1a2b/shop, 3c4d/shop " in notes.lines[0]
