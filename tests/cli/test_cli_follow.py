"""Followed files are imported again before a briefing or search."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx2
import pytest
from argv import drive, run

import cortex
import forked
from cortex.base import limits
from cortex.base.system import file_lock
from cortex.documents.following import files, steps
from cortex.documents.watchlist import check, sources
from cortex.hooks import followed_files
from cortex.settings import load
from hook_timeouts import PATIENT_CORTEX
from nodes import run_server

Process = Callable[..., "subprocess.CompletedProcess[bytes]"]


def git(folder: Path, *words: str, check: bool = True) -> None:
    identity = ("-c", "user.name=Tester", "-c", "user.email=tester@example.org", "-c", "maintenance.auto=false")
    subprocess.run(["git", *identity, "-C", str(folder), *words], check=check, capture_output=True)


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    return path


def commit(folder: Path, text: str, name: str = "AGENTS.md") -> None:
    write(folder / name, text)
    git(folder, "add", "-A")
    git(folder, "commit", "-m", "Change")


def ask(*words: str) -> Any:
    answer = run([*words, "--json"])
    assert answer.exit_code == 0, answer
    return answer.body


def search(query: str = "Node", *options: str) -> list[str]:
    return sorted(hit["fact"]["content"] for hit in ask("search", query, "--mode", "text", *options)["hits"])


def list_problems() -> list[str]:
    return [problem for each in ask("document", "list")["followed"] for problem in each["problems"].values()]


def list_checks(name: str) -> list[tuple[bool, str]]:
    return [(each["ok"], each["found"]) for each in run(["doctor", "--json"]).body["checks"] if each["name"] == name]


@pytest.fixture
def shop(home: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository without a remote, whose AGENTS.md says "Use Node 20."."""
    monkeypatch.delenv("CORTEX_PROJECT")
    git(home / "work", "init", "-b", "main")
    commit(home / "work", "Use Node 20.\n")
    return home / "work"


@pytest.fixture
def notes(home: Path) -> Path:
    """A followed folder outside of any repository."""
    write(home / "notes/a.md", "Use Node 20.\n")
    ask("import", str(home / "notes"), "--follow")
    return home / "notes"


def test_discovered_rules_are_followed(shop: Path, home: Path) -> None:
    write(home / ".claude/CLAUDE.md", "Explain Node briefly.\n")
    ask("import", "--discover", "--yes")
    write(shop / "AGENTS.md", "Use Node 22.\n")
    write(home / ".claude/CLAUDE.md", "Explain Node fully.\n")
    assert search() == ["Explain Node fully.", "Use Node 22."]

    write(shop / "web/.cursor/rules/a.mdc", "Pin Node.\n")
    write(shop / "web/guide.md", "Node is not a rule here.\n")
    (shop / "AGENTS.md").unlink()
    assert search() == ["Explain Node fully.", "Pin Node."]
    assert [(d["name"], d["followed"]) for d in ask("document", "list")["documents"]] == [
        ("web/.cursor/rules/a.mdc", True)
    ]


def test_preview_follows_and_changes_nothing(shop: Path) -> None:
    ask("import", "AGENTS.md", "--follow", "--dry-run")
    ask("import", "--discover", "--dry-run")
    assert sources.list_sources(load()) == []
    ask("import", "--discover", "--yes")
    write(shop / "AGENTS.md", "Use Node 22.\n")
    ask("import", "--discover", "--dry-run")
    assert check.list_due_sources(load(), None, shop)


def test_folder_follows_new_renamed_and_deleted_files(notes: Path) -> None:
    write(notes / "deep/er/b.md", "Node runs the build.\n")
    (notes / "a.md").rename(notes / "c.md")
    assert search() == ["Node runs the build.", "Use Node 20."]
    assert [each["name"] for each in ask("document", "list")["documents"]] == ["~/notes/c.md", "~/notes/deep/er/b.md"]
    shutil.rmtree(notes / "deep")
    assert "Node runs" not in ask("recall")["text"]


def test_options_and_project_are_kept(home: Path) -> None:
    table = write(home / "t.csv", "Note;Other\nUse Node 20.;x\n")
    ask("import", str(table), "--follow", "--project", "ops", "--column", "content=Note", "--name", "table")
    write(table, "Note;Other\nUse Node 22.;x\n")
    assert "Use Node 22." in search("Node", "--project", "ops")
    assert search() == []


def test_corrections_and_forgetting_stand(home: Path) -> None:
    text = "# A\n\nNode one.\n\n# B\n\nNode two.\n\n# C\n\nNode three.\n"
    ask("import", str(write(home / "n.md", text)), "--follow")
    ids = {fact["content"][0]: fact["id"] for fact in ask("list")["facts"]}
    ask("revise", ids["A"], "Node corrected.")
    ask("forget", ids["B"], "--yes")
    write(home / "n.md", text.replace("three", "four"))
    assert search() == ["C: Node four.", "Node corrected."]


def test_unchanged_files_start_no_process_and_are_not_read(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cortex.documents.watchlist.stamps._TICK_NS", 0)
    ask("import", "--discover", "--yes")
    write(shop / "main.py", "")
    monkeypatch.setattr(subprocess, "Popen", None)
    assert check.list_due_sources(load(), None, shop) == []


@pytest.mark.parametrize("command", [("switch", "-c", "other"), ("switch", "--detach")])
def test_only_the_default_branch_counts(shop: Path, command: tuple[str, ...]) -> None:
    ask("import", "--discover", "--yes")
    before = ask("list")["facts"]
    git(shop, *command)
    commit(shop, "Use Node 99.\n")
    ask("import", "--discover", "--yes")
    ask("import", "AGENTS.md", "--dry-run")
    assert search() == ["Use Node 20."]
    assert not any(each["paused"] for each in ask("document", "list")["followed"])
    git(shop, "switch", "main")
    assert search() == ["Use Node 20."]
    assert ask("list")["facts"] == before


def test_unfinished_merge_changes_nothing(shop: Path) -> None:
    git(shop, "switch", "-c", "other")
    commit(shop, "Use Node 99.\n")
    git(shop, "switch", "main")
    commit(shop, "Use Node 21.\n")
    ask("import", "AGENTS.md", "--follow")
    git(shop, "merge", "other", check=False)
    write(shop / "AGENTS.md", "Use Node 22.\n")
    assert search() == ["Use Node 21."]
    git(shop, "commit", "-am", "Merge")
    assert search() == ["Use Node 22."]


def test_default_branch_is_the_remotes(shop: Path, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    git(shop, "switch", "-c", "develop")
    git(home, "clone", str(shop), "clone")
    monkeypatch.chdir(home / "clone")
    ask("import", "AGENTS.md", "--follow")
    write(home / "clone/AGENTS.md", "Use Node 22.\n")
    assert search() == ["Use Node 22."]
    git(home / "clone", "switch", "-f", "main")
    commit(home / "clone", "Use Node 99.\n")
    assert search() == ["Use Node 20."]


def test_following_from_a_worktree_follows_the_main_checkout(
    shop: Path, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    git(shop, "worktree", "add", str(home / "tree"))
    monkeypatch.chdir(home / "tree")
    assert "linked worktree" in ask("import", "AGENTS.md", "--follow")["files"][0]["notices"][0]
    write(home / "tree/AGENTS.md", "Use Node 99.\n")
    assert search() == ["Use Node 20."]
    write(shop / "AGENTS.md", "Use Node 22.\n")
    assert search() == ["Use Node 22."]


def test_missing_or_unmounted_folder_keeps_its_facts(notes: Path, home: Path) -> None:
    notes.rename(home / "disk")
    assert search() == ["Use Node 20."]
    notes.mkdir()
    assert search() == ["Use Node 20."]
    assert "mounted" in list_checks("followed files")[0][1]
    notes.rmdir()
    write(home / "disk/a.md", "Use Node 22.\n").parent.rename(notes)
    assert search() == ["Use Node 22."]


def test_moved_repository_is_still_followed(shop: Path, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ask("import", "--discover", "--yes")
    if not sources.list_sources(load())[0].identity[1]:  # type: ignore[index]
        pytest.skip("this file system records no creation times")
    monkeypatch.chdir(shop.rename(home / "moved"))
    write(home / "moved/AGENTS.md", "Use Node 22.\n")
    assert search() == ["Use Node 22."]


def test_renamed_project_is_followed_and_deleted_one_is_not(shop: Path) -> None:
    old = ask("import", "AGENTS.md", "--follow")["project"]
    ask("project", "rename", old, "shop")
    write(shop / "AGENTS.md", "Use Node 22.\n")
    assert ["Use Node 22."] == search("Node", "--all-projects") == search("Node", "--project", "shop")
    ask("project", "delete", "shop", "--yes")
    write(shop / "AGENTS.md", "Use Node 24.\n")
    assert search("Node", "--all-projects") == []


def test_restored_or_new_database_gets_the_current_text(notes: Path, home: Path) -> None:
    ask("backup", str(home / "backup.db"))
    write(notes / "a.md", "Use Node 22.\n")
    search(), search()
    run(["restore", str(home / "backup.db"), "--json"])
    assert [fact["content"] for fact in ask("list")["facts"]] == ["Use Node 22."]
    assert search() == ["Use Node 22."]
    load().db.unlink()
    ask("init")
    assert search() == ["Use Node 22."]


def test_skipped_section_that_outdates_nothing_is_no_failure(notes: Path) -> None:
    write(notes / "b.md", "# API\n\nIt has pages.\n\n# Example\n\nThe password is hunter2.\n")

    assert "hunter2" not in str(search())
    assert len(list_problems()) == 1
    assert [ok for ok, _ in list_checks("followed files")] == [True]


def test_failing_file_keeps_its_facts_and_is_reported(notes: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cortex.documents.watchlist.stamps._TICK_NS", 0)
    write(notes / "a.md", "Use Node 22 with ghp_" + "aB3dE5gH7jK9mN1pQ3sT5vW7yZ9bC1dF3hJ5" + ".\n")
    assert search() == ["Use Node 20."]
    assert check.list_due_sources(load(), None, None) == []
    assert len(list_problems()) == 1
    assert [ok for ok, _ in list_checks("followed files")] == [False]
    assert b"failed: " in drive(["document", "list"])[1]
    (notes / "a.md").write_bytes(b"\0\1\2" * 100)
    assert search() == ["Use Node 20."]
    write(notes / "a.md", "Use Node 22.\n")
    assert search() == ["Use Node 22."]
    assert list_problems() == []


@pytest.mark.skipif(sys.platform == "win32", reason="symbolic links need a privilege")
@pytest.mark.parametrize("how", [("--discover", "--yes"), ("AGENTS.md", "--follow"), (".", "--follow")])
def test_symlink_out_of_a_repository_is_not_read(shop: Path, home: Path, how: tuple[str, ...]) -> None:
    ask("import", *how)
    (shop / "AGENTS.md").unlink()
    (shop / "AGENTS.md").symlink_to(write(home / "diary.md", "Node is my cat.\n"))
    assert "Node is my cat." not in search()
    assert run(["import", "AGENTS.md", "--follow", "--json"]).error_kind == "invalid"


def test_repository_cannot_reach_other_projects_or_pin(shop: Path) -> None:
    ask("pin", ask("store", "Node is pinned.", "--project", "source")["id"])
    write(shop / "docs/a.md", "Use Node 20.\n")
    ask("import", "docs", "--follow")
    write(
        shop / "docs/rows.jsonl",
        "".join(json.dumps({"content": f"Node {p}", "project": p}) + "\n" for p in ("user", "x")),
    )
    ask("export", "--project", "source", "--output", "docs/export.jsonl")
    ask("export", "--project", "source", "--format", "markdown", "--output", "docs/pages")
    assert search() == ["Node user", "Node x", "Use Node 20."]
    assert search("Node", "--project", "user") == []
    assert sum("export of Cortex" in problem for problem in list_problems()) == 2
    assert run(["import", "docs", "--follow", "--project", "user", "--json"]).error_kind == "invalid"


def test_document_end_stops_following(notes: Path) -> None:
    write(notes / "b.md", "Node b.\n")
    write(notes / "c.md", "Node c.\n")
    search()
    assert ask("document", "end", "~/notes/a.md")["unfollowed"] == ["~/notes/a.md"]
    ask("document", "end", str(notes / "b.md"), "--keep-facts")
    for name in "abc":
        write(notes / f"{name}.md", f"Node {name} changed.\n")
    assert search() == ["Node b.", "Node c changed."]
    ask("document", "end", str(notes))
    write(notes / "d.md", "Node d.\n")
    assert search() == ["Node b."]
    assert ask("document", "list")["followed"] == []
    assert run(["document", "end", str(notes), "--keep-facts", "--json"]).error_kind == "not_found"


def test_changed_file_that_is_not_followed_is_pointed_out(shop: Path) -> None:
    ask("import", "AGENTS.md")
    os.utime(shop / "AGENTS.md", (2**32, 2**32))
    assert ask("audit")["changed_files"] == []
    assert list_checks("imported files") == []
    os.utime(write(shop / "AGENTS.md", "Use Node 22.\n"), (2**32, 2**32))
    assert ask("audit")["changed_files"] == [str(shop / "AGENTS.md")]
    assert b"import --follow" in drive(["audit"])[1]
    assert "AGENTS.md" in list_checks("imported files")[0][1]
    assert search() == ["Use Node 20."]


def test_python_api_follows(home: Path) -> None:
    with cortex.open(home / "own.db") as memory:
        memory.import_files([str(write(home / "n.md", "Use Node 20.\n"))], follow=True)
        for version in range(21, 25):
            write(home / "n.md", f"Use Node {version}.\n")
            assert [hit.fact.content for hit in memory.search("Node", mode="text")] == [f"Use Node {version}."]


def test_start_hook_has_the_new_text(notes: Path, process: Process) -> None:
    write(notes / "a.md", "Use Node 22.\n")
    event = json.dumps({"cwd": str(Path.cwd()), "session_id": "1"}).encode()
    assert b"Node 22" in process("hook", "claude-code", "SessionStart", input=event).stdout


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # the import outlives the hook
def test_start_hook_does_not_wait_for_a_long_import(notes: Path) -> None:

    write(notes / "a.md", "Use Node 22.\n")
    lock = sources.locate_record(load(), sources.list_sources(load())[0], "lock")
    with lock.open("rb") as file, file_lock.hold_lock(file.fileno(), lock):
        (note,) = followed_files.refresh_for_briefing(load(), {}, "here", Path.cwd(), started=-limits.HOOK_SECONDS)
    assert "may be outdated" in note
    assert search() == ["Use Node 22."]


def test_long_import_continues_with_the_next_search(notes: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(notes / "b.md", "Node b.\n")
    (notes / "a.md").unlink()
    with monkeypatch.context() as patch:
        patch.setattr(steps, "REFRESH_SECONDS", -1)
        assert steps.UNFINISHED_NOTE in ask("search", "Node")["notes"]
    monkeypatch.setattr(files, "_STEP_FILES", 1)
    assert search() == ["Node b."]


def test_concurrent_searches_import_once(notes: Path) -> None:
    write(notes / "a.md", "Use Node 22.\n")
    searches = [forked.Popen([*PATIENT_CORTEX, "search", "Node"], stdout=subprocess.PIPE) for _ in range(3)]
    assert all(b"Node 22" in each.communicate()[0] for each in searches)
    assert len(drive(["export", "--history"])[1].splitlines()) == 3  # the old text, its end, and the new text


def test_reader_without_write_access_sees_the_last_import(notes: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(notes / "a.md", "Use Node 22.\n")
    access = os.access
    db = load().db
    # Root can write any file, whatever its mode.
    monkeypatch.setattr(
        os, "access", lambda path, mode, **kw: not (mode & os.W_OK and Path(path) == db) and access(path, mode, **kw)
    )
    assert search() == ["Use Node 20."]


def test_server_follows_only_its_own_files(home: Path) -> None:
    note = write(home / "n.md", "Use Node 20.\n")
    with run_server(home) as node:
        ask("import", str(note), "--follow", "--db", str(node.db))
        reader = ask("key", "create", "--name", "reader", "--db", str(node.db))["secret"]
        write(note, "Use Node 22.\n")

        def post(key: str, route: str, **options: Any) -> Any:
            return httpx2.post(f"{node.url}/v1/{route}", headers={"authorization": f"Bearer {key}"}, **options)

        query = {"query": "Node", "project": "here"}
        assert "Node 20" in post(reader, "search", json=query).text
        assert "Node 22" in post(node.key, "search", json=query).text
        assert post(node.key, "import", json={"paths": [str(note)], "follow": True}).is_client_error
        assert post(node.key, "import", files={"paths": b"Text"}, data={"follow": "true"}).is_client_error
        listed = httpx2.get(f"{node.url}/v1/documents?project=here", headers={"authorization": f"Bearer {node.key}"})
        assert listed.json()["followed"] == []
    assert len(sources.list_sources(load(flags={"db": str(node.db)}))) == 1


def test_file_named_by_an_at_line_is_followed(shop: Path) -> None:
    write(shop / "CLAUDE.md", "@docs/rules.md\n")
    ask("import", "--discover", "--yes")
    write(shop / "docs/rules.md", "Pin Node.\n")
    assert search() == ["Pin Node.", "Use Node 20."]
    write(shop / "CLAUDE.md", "Be brief.\n")
    assert search() == ["Use Node 20."]


def test_conflict_markers_keep_the_facts(notes: Path) -> None:
    write(notes / "a.md", "<<<<<<< HEAD\nUse Node 21.\n=======\nUse Node 22.\n>>>>>>> other\n")
    assert search() == ["Use Node 20."]
    assert "conflict" in list_problems()[0]


def test_repository_inside_a_followed_folder_is_left_out(notes: Path) -> None:
    git(notes, "init", "clone")
    write(notes / "clone/b.md", "Node from a stranger.\n")
    assert search() == ["Use Node 20."]
    assert list_problems() == []


def test_discovery_takes_no_pins_from_a_repository(shop: Path, home: Path) -> None:
    ask("pin", ask("store", "Node is pinned.", "--db", str(home / "other.db"))["id"], "--db", str(home / "other.db"))
    ask("export", "--format", "markdown", "--output", str(home / "pages"), "--db", str(home / "other.db"))
    next((home / "pages").glob("*.md")).rename(shop / "GEMINI.md")
    assert run(["import", "--discover", "--yes", "--json"]).exit_code == 1
    assert search() == ["Use Node 20."]
