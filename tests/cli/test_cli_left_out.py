"""Discovery's preview, and leaving a folder out before or after its import."""

import subprocess
from pathlib import Path

import pytest
from tests.cli.learners import cortex, read_json

from cortex.cli import terminal

DISCOVER = ("import", "--discover")
KEPT = ["AGENTS.md", "old-notes-2/a.md"]


@pytest.fixture(autouse=True)
def repository(home, monkeypatch):
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    subprocess.run(["git", "init", "-q"], check=True)
    add_files(*KEPT, "old-notes/a.md", "old-notes/deep/b.md")


def add_files(*names):
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(f"# Note\n\nThis is about {name}.\n")
    subprocess.run(["git", "add", "."], check=True)


def list_documents():
    return [document["name"] for document in read_json("document", "list")["documents"]]


def test_preview_of_many_files_fits_on_a_screen():
    add_files(*(f"notes/{number}.md" for number in range(30)))
    add_files(*(f"packages/{number}/CLAUDE.md" for number in range(40)))

    lines = cortex(*DISCOVER, "--dry-run")[1].splitlines()

    assert len(lines) <= 25
    assert "  notes/ (30 files)  note  30 new, 0 already stored, 0 skipped" in lines
    assert "  packages/ (40 files)  Claude Code  40 new, 0 already stored, 0 skipped" in lines
    assert "  old-notes/a.md  note  1 new, 0 already stored, 0 skipped" in lines


@pytest.mark.parametrize("way", ["option", "prompt", "later", "later, from inside"])
def test_folder_stays_out(way, monkeypatch):
    if way == "option":
        code = cortex(*DISCOVER, "--yes", "--exclude", "old-notes/")[0]
    elif way == "prompt":
        monkeypatch.setattr(terminal, "is_interactive", lambda: True)
        code = cortex(*DISCOVER, stdin=b"l\nold-notes\n\ny\n")[0]
    else:
        cortex(*DISCOVER, "--yes")
        with monkeypatch.context() as patch:
            patch.chdir("old-notes" if "inside" in way else ".")
            code = cortex("document", "end", "." if "inside" in way else "old-notes")[0]
    assert code == 0
    assert list_documents() == KEPT

    add_files("old-notes/new.md", "old-notes-2/new.md")
    assert list_documents() == [*KEPT, "old-notes-2/new.md"]
    assert "old-notes/" not in cortex(*DISCOVER, "--yes")[1]
    assert list_documents() == [*KEPT, "old-notes-2/new.md"]

    cortex("import", "old-notes", "--restore-forgotten")
    cortex("import", "--follow", "old-notes")
    assert {"old-notes/a.md", "old-notes/new.md"} <= set(list_documents())


@pytest.mark.parametrize(("old", "new"), [("old-notes", "team-notes"), ("old-notes/deep", "old-notes/low")])
@pytest.mark.parametrize("command", [("list",), (*DISCOVER, "--yes")])
def test_folder_stays_out_after_a_rename(old, new, command):
    subprocess.run(["git", "-c", "user.name=A", "-c", "user.email=a@b", "commit", "-qm", "Add notes"], check=True)
    cortex(*DISCOVER, "--yes", "--exclude", "old-notes/deep")

    subprocess.run(["git", "mv", old, new], check=True)
    cortex(*command)

    assert [Path(name).name for name in list_documents()] == ["AGENTS.md", "a.md", "a.md"]


@pytest.mark.parametrize("path", ["old-nots", "..", "."])
def test_path_that_cannot_be_left_out_is_refused(path, home):
    code, _, err = cortex(*DISCOVER, "--yes", "--exclude", path)

    assert code != 0
    assert "cannot leave out" in err
    assert not (home / ".cortex/cortex.db").exists()


def test_imported_folder_is_ended_instead_of_excluded():
    cortex(*DISCOVER, "--yes")

    assert "cortex document end old-notes" in cortex(*DISCOVER, "--yes", "--exclude", "old-notes")[2]


def test_folder_of_a_followed_folder_ends():
    cortex("import", "--follow", "old-notes")

    cortex("document", "end", "old-notes/deep")
    add_files("old-notes/deep/c.md")

    assert list_documents() == ["old-notes/a.md"]


@pytest.mark.parametrize("is_deleted", [False, True])
def test_folder_that_is_not_followed_ends(is_deleted):
    cortex("import", "old-notes", "old-notes-2")
    if is_deleted:
        subprocess.run(["git", "rm", "-rqf", "old-notes"], check=True)

    ended = read_json("document", "end", "old-notes")["documents"]

    assert [(each["name"], each["facts"]) for each in ended] == [("old-notes/a.md", 1), ("old-notes/deep/b.md", 1)]
    assert list_documents() == ["old-notes-2/a.md"]


@pytest.mark.parametrize("words", [(*DISCOVER, "--yes"), ("import", ".")])
def test_mistyped_name_fails(words):
    cortex(*words)

    code, out, _ = cortex("document", "end", "AGENTS.md", "old-note")

    assert code == 1
    assert "no imported document or folder is named 'old-note'" in out
    assert "0 facts ended" not in out
    assert len(list_documents()) == 3
