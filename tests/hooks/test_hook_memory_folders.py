"""Following the memory folders of Claude Code and Codex."""

import json
import re
import sys
from pathlib import Path

import pytest
from tests.hooks.homes import Home

import forked
from cortex.base.system.client_folders import locate_claude_notes
from cortex.documents.notes import splitting
from cortex.requests import ListFacts

FOLLOW = "--follow-memory"
FACT = "Integration tests need a real database."
OFFICE = "The office opens at 8. Lunch is at noon."
CORRECTED = "The office opens at 9. Lunch is at noon."

HANDBOOK = """\
# Task Group: shop billing
scope: invoices
applies_to: cwd={here}; reuse_rule=safe in this checkout

## Task 1: fix rounding, success
### rollout_summary_files
- rollout_summaries/a.md (cwd={here}, thread_id=1)
### keywords
- rounding, cents

## User preferences
- Keep commits small [Task 1]

## Reusable knowledge
- Invoices round half up [Task 1][Task 2]

# Task Group: blog
scope: posts
applies_to: cwd={other}; reuse_rule=safe

## Reusable knowledge
- Posts are built with Hugo [Task 1]
"""
SUMMARY = "v1\n\n## User preferences\n- Answer in British English\n\n## What's in Memory\n### blog\n- Hugo notes\n"


@pytest.fixture
def notes(home: Home) -> Path:
    for name in ("CLAUDE_CONFIG_DIR", "CODEX_HOME"):
        home.environ.pop(name, None)
    folder = locate_claude_notes(home.folder / ".claude", home.work.resolve())
    folder.mkdir(parents=True)
    return folder


def write_note(path: Path, text: str = FACT, encoding: str = "utf-8") -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"---\nname: tests\nmetadata:\n  type: feedback\n---\n\n{text}\n", encoding)
    return path


def follow(home: Home, host: str = "claude-code") -> list[str]:
    home.answer(host, "Stop", FOLLOW)
    home.save()
    assert "not saved" not in home.read_error_log()
    return sorted(fact.content for fact in home.private_facts())


def start(home: Home, host: str, session: str) -> str:
    return home.answer(host, "SessionStart", FOLLOW, session_id=session)


@pytest.mark.parametrize("way", ["replace", "correct"])
@pytest.mark.parametrize("name", ["MEMORY.md", "backups.md"])
def test_client_is_warned_of_its_outdated_note_until_it_edits_it(home: Home, notes: Path, way: str, name: str) -> None:
    old, new = (f"Backups are kept for {days} days." for days in (7, 30))
    (notes / name).write_text(f"- {old}\n")
    follow(home)
    (note,) = home.private_facts()
    assert "Your own note" not in start(home, "claude-code", "before")
    home.run(*(("store", new, "--replaces", note.id) if way == "replace" else ("revise", note.id, new)))

    assert re.search(f"Your own note ..{old}.*{name}.. is outdated", start(home, "claude-code", "after"))
    assert "Your own note" not in start(home, "codex", "other")
    (notes / name).write_text(f"- {new}\n")
    assert "Your own note" not in start(home, "claude-code", "edited")


def test_note_is_stored_revised_ended_and_restored(home: Home, notes: Path) -> None:
    path = write_note(notes / "tests.md")
    (notes / "MEMORY.md").write_text("# Index\n- [Tests](tests.md) — real database\n")
    assert follow(home) == [FACT]
    (first,) = home.private_facts()
    assert first.type == "preference"
    assert first.tags == ["memory:claude-code"]
    assert first.project == "here"

    write_note(path, "Integration tests use SQLite.")
    assert follow(home, "codex") == ["Integration tests use SQLite."]
    path.unlink()
    assert follow(home) == []
    write_note(path)
    assert follow(home) == [FACT]
    assert [fact.id for fact in home.private_facts()] == [first.id]
    assert home.read_error_log() == ""


def test_conflict_copy_is_not_a_note(home: Home, notes: Path) -> None:
    write_note(notes / "tests.md")
    write_note(notes / "tests.sync-conflict-20260101-101010-ABCDEFG.md", "Integration tests use mocks.")

    assert "mocks" not in start(home, "codex", "1")
    assert follow(home) == [FACT]


def test_nothing_is_followed_without_the_option(home: Home, notes: Path) -> None:
    write_note(notes / "tests.md")

    home.answer("claude-code", "SessionEnd")
    home.answer("claude-code", "SessionEnd", FOLLOW, "--no-keep")

    assert home.private_facts() == []


def test_other_clients_see_a_note_even_before_it_is_saved(home: Home, notes: Path) -> None:
    path = write_note(notes / "tests.md")

    assert FACT in start(home, "codex", "1")
    assert start(home, "claude-code", "2") == ""
    home.save()
    assert FACT in start(home, "codex", "3")
    assert start(home, "claude-code", "4") == ""
    path.unlink()
    assert start(home, "codex", "5") == ""


def test_retracted_and_forgotten_notes_stay_gone(home: Home, notes: Path) -> None:
    paths = [write_note(notes / f"{name}.md", f"The {name} job runs nightly.") for name in ("backup", "export")]
    follow(home)
    first, second = home.private_facts()
    with home.open() as memory:
        memory.retract(first.id)
        memory.forget(second.id)

    for path in paths:
        write_note(path, f"{path.stem} runs hourly.")

    assert start(home, "codex", "1") == ""
    assert follow(home) == []


def correct_note(home: Home, path: Path) -> None:
    write_note(path, OFFICE)
    follow(home)
    (fact,) = home.private_facts()
    with home.open() as memory:
        memory.pin(fact.id)
        memory.revise(fact.id, content=CORRECTED)


def list_overruled(home: Home) -> list[str]:
    with home.open() as memory:
        return [item.id for item in memory.review(kinds=["changed"]).items]


def test_pin_and_correction_survive_a_move_and_a_deletion(home: Home, notes: Path) -> None:
    correct_note(home, notes / "a.md")

    moved = (notes / "a.md").rename(notes / "b.md")
    assert follow(home) == [CORRECTED]
    assert home.private_facts()[0].pinned
    moved.unlink()
    write_note(notes / "a.md")
    assert follow(home) == [FACT, CORRECTED]


@pytest.mark.parametrize(("decision", "kept"), [("revert", CORRECTED), ("keep", OFFICE.replace("noon", "two"))])
def test_overruled_correction_is_offered_until_it_is_answered(
    home: Home, notes: Path, decision: str, kept: str
) -> None:
    path = notes / "a.md"
    correct_note(home, path)

    for hour in ("one", "two"):
        write_note(path, OFFICE.replace("noon", hour))
        assert follow(home) == [OFFICE.replace("noon", hour)]
        assert home.private_facts()[0].pinned
        assert len(list_overruled(home)) == 1
    asked = list_overruled(home)
    with home.open() as memory:
        memory.review_decide(asked, decision)
    assert follow(home) == [kept]
    assert list_overruled(home) == []


def test_retracted_list_item_returns_whole_and_keeps_its_history(home: Home, notes: Path) -> None:
    path = notes / "MEMORY.md"
    path.write_text(f"- {OFFICE}\n")
    follow(home)
    (retracted,) = home.private_facts()
    home.run("retract", retracted.id)

    for hour in ("one", "two"):
        path.write_text(f"- {OFFICE.replace('noon', hour)}\n")
        assert follow(home) == [OFFICE.replace("noon", hour)]
    with home.open() as memory:
        memory.forget(home.private_facts()[0].id)
        assert "office" not in str(memory.call(ListFacts(every=True)))


def test_forgotten_line_stays_out_of_edited_and_moved_notes(home: Home, notes: Path) -> None:
    for hour in "89":
        (notes / "MEMORY.md").write_text(f"- Orlo is ill until the end of March. The office opens at {hour}.\n")
        follow(home)
    with home.open() as memory:
        memory.forget(home.private_facts()[0].id)
        assert "Orlo" not in str(memory.call(ListFacts(every=True)))
    write_note(notes / "other.md", f"Orlo is ill until the end of March. {FACT}")

    assert "Orlo" not in start(home, "codex", "1")
    assert follow(home) == [FACT]


@pytest.mark.parametrize("hooks_first", [True, False])
def test_discovery_does_not_double_a_note(home: Home, notes: Path, *, hooks_first: bool) -> None:
    write_note(notes / "tests.md")
    if hooks_first:
        follow(home)
    command = [sys.executable, "-m", "cortex", "import", "--discover", "--yes"]
    for _ in range(2):
        forked.run(command, cwd=home.work, env=home.environ, check=True, capture_output=True)
        assert len(follow(home)) == 1


def test_unreadable_notes_end_nothing(home: Home, notes: Path) -> None:
    linked = write_note(notes / "a.md", "Alpha is first.")
    huge = write_note(notes / "b.md", "Beta is second.")
    before = follow(home)

    linked.unlink()
    linked.symlink_to(write_note(home.folder / "elsewhere.md", "Not a note."))
    huge.write_bytes(b"x" * (splitting.MEMORY_FILE_BYTES_MAX + 1))
    assert follow(home) == before
    assert "symbolic link" in home.read_error_log()
    notes.rename(notes.with_name("away"))
    assert follow(home) == before


def test_notes_are_decoded_and_lose_their_secrets(home: Home, notes: Path) -> None:
    write_note(notes / "a.md", "Die Größe zählt.", "utf-16")
    write_note(notes / "b.md", f"CI uses ghp_{'aB3dE5gH7jK9' * 3}.<private>Zanzibar</private>")
    (notes / "MEMORY.md").write_text("## Build\n- Run make first\n  and wait\n- Never use sudo\n")

    expected = ["Build: Never use sudo", "Build: Run make first\n  and wait", "CI uses [GitHub token removed]."]
    assert follow(home) == [*expected, "Die Größe zählt."]


def test_codex_notes_go_to_their_own_projects(home: Home, notes: Path) -> None:
    home.environ["CODEX_HOME"] = str(home.folder / "codex")
    folder = home.folder / "codex" / "memories"
    write_note(folder / "rollout_summaries" / "a.md")
    write_note(locate_claude_notes(home.folder / ".claude", home.folder / "blog") / "a.md")
    (folder / "MEMORY.md").write_text(HANDBOOK.format(here=home.work, other=home.folder / "blog"))
    (folder / "memory_summary.md").write_text(SUMMARY)

    follow(home)

    assert {(fact.content, fact.type, fact.project) for fact in home.private_facts()} == {
        ("Keep commits small", "preference", "here"),
        ("Invoices round half up", "knowledge", "here"),
        ("Answer in British English", "preference", "user"),
    }
    assert start(home, "codex", "1") == ""


def test_repository_moves_the_folder_only_where_claude_code_runs(home: Home, notes: Path) -> None:
    write_note(home.folder / "moved" / "a.md")
    (home.work / ".claude").mkdir()
    (home.work / ".claude" / "settings.json").write_text(json.dumps({"autoMemoryDirectory": "~/moved"}))

    assert follow(home, "codex") == []
    assert follow(home) == [FACT]


@pytest.mark.parametrize(
    ("root", "ending"),
    [
        ("/home/ana/h/my_shöp😀.x", "h-my-sh-p---x"),
        (f"/tmp/{'a' * 120}/{'b' * 120}", "bbb-k4vqaw"),
    ],
)
def test_folder_names_are_those_of_claude_code(root: str, ending: str) -> None:
    assert locate_claude_notes(Path("claude"), Path(root)).parent.name.endswith(ending)


@pytest.mark.usefixtures("notes")
@pytest.mark.parametrize(
    ("folder", "project"),
    [
        ("work/.claude/agent-memory", "here"),
        ("work/.claude/agent-memory-local", "here"),
        (".claude/agent-memory", "user"),
    ],
)
def test_notes_of_subagents_are_followed(home: Home, folder: str, project: str) -> None:
    note = write_note(home.folder / folder / "reviewer/tests.md")

    assert follow(home) == [FACT]
    assert [fact.project for fact in home.private_facts()] == [project]
    assert FACT in start(home, "codex", "2")
    note.unlink()
    assert follow(home) == []


@pytest.mark.usefixtures("notes")
def test_subagent_notes_of_a_clone_need_trust_and_cannot_link_elsewhere(home: Home) -> None:
    write_note(home.work / ".claude/agent-memory/reviewer/tests.md")
    diary = write_note(home.folder / "diary/today.md", "The spare key is under the mat.")
    (home.work / ".claude/agent-memory-local").symlink_to(diary.parent)

    assert follow(home, "codex") == []
    assert follow(home) == [FACT]
