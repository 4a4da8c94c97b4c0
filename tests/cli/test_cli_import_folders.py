"""`cortex import` of standard input and folders, locally and through a server."""

import io
import subprocess
import sys
import zipfile
from pathlib import Path

import httpx2
import pytest
from argv import drive, run

import forked
from cortex.cli import terminal
from cortex.cli.commands import import_folders
from cortex.client import imports
from nodes import run_server


@pytest.fixture
def vault(home: Path) -> Path:
    folder = home / "work/vault"
    (folder / ".obsidian").mkdir(parents=True)
    for name in "ABC":
        (folder / f"{name}.md").write_text("one\n")
    return folder


def list_current(*options: str) -> list[str]:
    return sorted(fact["content"] for fact in run(["list", "--all-projects", "--json", *options]).body["facts"])


def test_piped_export_needs_all_projects_for_a_full_restore() -> None:
    drive(["store", "--project", "user", "No nuts"])
    lines = drive(["export", "--all-projects"])[1]

    refused, out, _ = drive(["import", "--db", "new.db", "-"], lines)
    restored = drive(["import", "--db", "new.db", "-", "--all-projects"], lines)[0]

    assert refused == 1
    assert restored == 0
    assert list_current("--db", "new.db") == ["No nuts"]
    assert b"skipped line 1: the entry is for the project 'user': import it with --all-projects" in out


def test_piped_notes_supersede_each_other_only_under_one_name() -> None:
    for text, name in (("a", []), ("b", []), ("c", ["--name", "n.md"]), ("d", ["--name", "n.md"])):
        drive(["import", "-", *name], f"# Note\n\n{text}\n".encode())

    assert list_current() == ["Note: a", "Note: b", "Note: d"]


def test_large_folder_shows_a_plan_and_prompts_only_on_a_terminal(vault: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_folders, "IMPORT_PLAN_FILES", 2)
    with monkeypatch.context() as patched:
        patched.setattr(terminal, "is_terminal", lambda _: True)
        declined = drive(["import", "vault"], b"n\n")[0]

    code, out, err = drive(["import", "vault"])

    assert declined == 1
    assert code == 0
    assert b"plan: read 3 files" in err
    assert b"here: 3 stored" in out


def test_server_imports_folders_edits_and_uploaded_archives(
    vault: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(imports, "CLIENT_IMPORT_FILES", 2)
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        archive.writestr("a.jsonl", '{"content": "zipped"}\n{"content": \n')
    with run_server(tmp_path) as node:
        monkeypatch.setenv("CORTEX_URL", node.url)
        monkeypatch.setenv("CORTEX_KEY", node.key)
        first = run(["import", "vault", "--json"]).body
        (vault / "C.md").unlink()
        drive(["import", "vault", "--end-missing"])
        drive(["export", "--format", "markdown", "--output", "out"])
        Path("out/here.md").write_text(Path("out/here.md").read_text().replace("A: one", "A: two"))
        edited = run(["import", "out", "--json"]).body
        headers = {"authorization": f"Bearer {node.key}"}
        uploaded = httpx2.post(
            f"{node.url}/v1/import", files={"paths": ("e.zip", data.getvalue())}, headers=headers
        ).json()

        assert list_current() == ["A: two", "B: one", "zipped"]
    assert [file["path"] for file in first["files"]] == ["vault/A.md", "vault/B.md", "vault/C.md"]
    assert edited["revised"] == 1
    assert edited["stored"] == 0
    assert uploaded["files"][0]["path"] == "e.zip/a.jsonl"
    assert uploaded["lost"] == 1
    assert uploaded["complete"] is False


@pytest.mark.skipif(sys.platform == "win32", reason="signals to one process of a console")
def test_watched_folder_stays_in_sync(vault: Path) -> None:
    line = [sys.executable, "-m", "cortex", "import", "vault", "--watch"]
    with forked.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as watching:
        try:
            assert any("watching 3 files" in said for said in watching.stdout)
            (vault / "D.md").write_text("new\n")
            assert any("here: 1 stored" in said for said in watching.stdout)
            (vault / "A.md").unlink()
            assert any("1 ended" in said for said in watching.stdout)
        finally:
            watching.kill()

    assert list_current() == ["B: one", "C: one", "D: new"]


@pytest.mark.skipif(sys.platform == "win32", reason="signals to one process of a console")
def test_an_unrelated_edit_under_watch_undoes_no_decision(vault: Path) -> None:
    text = "# One\nPort 8080.\n# Two\nHost alpha.\n# Three\nAnn is ill.\n"
    Path("s.md").write_text(text)
    line = [sys.executable, "-m", "cortex", "import", "s.md", "--watch"]
    with forked.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as watching:
        try:
            assert any("watching" in said for said in watching.stdout)
            ids = {fact["content"].partition(":")[0]: fact["id"] for fact in run(["list", "--json"]).body["facts"]}
            drive(["revise", ids["One"], "One: Port 9090."])
            drive(["retract", ids["Two"]])
            drive(["forget", ids["Three"]])
            Path("s.md").write_text(f"{text}# Four\nNew.\n")
            assert "1 stored" in next(said for said in watching.stdout if " stored" in said)
        finally:
            watching.kill()

    assert list_current() == ["Four: New.", "One: Port 9090."]


def test_progress_is_logged_without_a_terminal(vault: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cortex.cli.progress.LOG_STEPS_MIN", 2)

    assert b"files: 2 of 3\n" in drive(["import", vault.name])[2]
