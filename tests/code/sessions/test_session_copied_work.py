"""Commits that picked up a copy of the user's uncommitted work, and are then amended, reverted or merged again."""

from contextlib import closing
from itertools import product

import apsw
import pytest
from tests.code.sessions.history_shop import commit, name_user
from tests.code.sessions.shop import NOTES, list_conflicts, merge, read, start
from tests.repositories import Repository

from cortex.code.sessions.jobs import AbandonSession, ListSessions, StartSession, UpdateSession
from cortex.errors import Conflict
from sampling import mark_cases

MINE = f"{NOTES}hidden\n"


@pytest.fixture
def task(shop: Repository, request: pytest.FixtureRequest) -> Repository:
    """A session that has delivered two commits. The second adds a line to the file that the user is editing."""
    is_adopted = getattr(request, "param", "") == "adopted"
    name_user(shop).write({"notes.txt": MINE})
    task = shop.add_worktree("task") if is_adopted else start(shop)
    if is_adopted:
        task.ask(StartSession(name="task", adopt=True))
        task.ask(UpdateSession(session="task"))
    task.write({"a.txt": "a\n"}).git("add", "a.txt")
    task.git("commit", "-qm", "Feature")
    commit(task, "Debug", {"notes.txt": f"DEBUG\n{MINE}"})
    assert merge(shop, commit=True, keep_open=not is_adopted).merged
    if is_adopted:
        task.ask(StartSession(name="task", adopt=True))
    return task


@pytest.mark.parametrize("task", ["folder", "adopted"], indirect=True)
def test_revert_does_not_remove_the_work_of_the_user(shop: Repository, task: Repository) -> None:
    task.git("revert", "--no-edit", "HEAD")
    assert list_conflicts(merge(shop, commit=True)) == [("notes.txt", "discarded")]

    assert merge(shop, commit=True, strategy="ours").merged

    assert read(shop, "notes.txt") == MINE


def test_revert_is_not_taken_for_delivered_work(shop: Repository, task: Repository) -> None:
    commit(task, "Other", {"b.txt": "b\n"})
    merge(shop, commit=True, keep_open=True)
    task.git("revert", "--no-edit", "HEAD~")
    assert shop.ask(ListSessions()).done == []

    assert merge(shop, commit=True, strategy="ours").merged

    assert read(shop, "notes.txt") == MINE


@pytest.mark.parametrize("way", ["keep", "discard", "update"])
def test_amend_does_not_commit_the_work_of_the_user(shop: Repository, task: Repository, way: str) -> None:
    task.write({"notes.txt": f"DEBUG\n{MINE}".replace("number 4", "four")}).git("commit", "-qa", "--amend", "--no-edit")
    if way != "keep":
        shop.git("checkout", "notes.txt")
    if way == "update":
        shop.ask(UpdateSession(session="task"))

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert "four" in shop.git("show", "HEAD:notes.txt")


@pytest.mark.parametrize("updates", [False, True])
def test_revert_of_a_revert_does_not_commit_the_work_of_the_user(
    shop: Repository, task: Repository, updates: bool
) -> None:
    commit(task, "Undo", {"notes.txt": NOTES})
    commit(task, "Redo", {"notes.txt": f"TRACE\n{MINE}"})
    if updates:
        shop.git("checkout", "notes.txt")
        shop.ask(UpdateSession(session="task"))

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert shop.git("show", "HEAD:notes.txt") == f"TRACE\n{NOTES}".strip()


@pytest.mark.parametrize("updates", [False, True])
def test_amendment_of_a_delivered_commit_is_never_dropped(shop: Repository, updates: bool) -> None:
    task = start(name_user(shop).write({"draft.txt": "hidden\n"}))
    commit(task, "Everything", {"notes.txt": f"DEBUG\n{NOTES}", "a.txt": "a\n"})
    merge(shop, commit=True, keep_open=True)
    task.write({"notes.txt": f"{NOTES}end\n"}).git("commit", "-qa", "--amend", "--no-edit")

    if updates:
        shop.ask(UpdateSession(session="task"))
        merge(shop, commit=True)
    else:
        with pytest.raises(Conflict, match="another version"):
            merge(shop, commit=True)
        merge(shop, commit=True, strategy="theirs")

    assert read(shop, "notes.txt") == f"{NOTES}end\n"
    assert "hidden" not in shop.git("log", "-p")


def test_work_of_the_user_stays_out_if_the_session_drops_and_restores_it(shop: Repository, task: Repository) -> None:
    task.git("revert", "--no-edit", "HEAD")
    merge(shop, commit=True, strategy="ours", keep_open=True)
    task.git("revert", "--no-edit", "HEAD")

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert read(shop, "notes.txt") == f"DEBUG\n{MINE}"


def test_work_of_the_user_stays_out_of_a_file_that_moves_twice(shop: Repository) -> None:
    task = start(name_user(shop).write({"notes.txt": MINE, "draft.txt": "hidden draft\n"}))
    commit(task, "Move", {"notes.txt": None, "first.txt": MINE, "draft.bak": "hidden draft\n"})
    commit(task, "Move again", {"first.txt": None, "second.txt": MINE, "draft.bak": None})

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert shop.git("show", "HEAD~:first.txt") == NOTES.strip()
    assert read(shop, "second.txt") == MINE


def test_dropping_the_work_of_the_user_from_a_moved_file_is_a_conflict(shop: Repository) -> None:
    commit(start(name_user(shop).write({"notes.txt": MINE})), "Move", {"notes.txt": None, "moved.txt": NOTES})
    assert list_conflicts(merge(shop, commit=True)) == [("notes.txt", "discarded")]

    assert merge(shop, commit=True, strategy="ours").merged

    assert "hidden" not in shop.git("log", "-p")
    assert read(shop, "moved.txt") == MINE


def forget_snapshots(shop: Repository) -> None:
    """Delete the snapshots that earlier versions did not store."""
    (file,) = shop.home.settings.code_folder.glob("*/work.db")
    with closing(apsw.Connection(str(file))) as db:
        db.execute("DELETE FROM tree WHERE name GLOB 'sessions/*/d*'")
        without_field = "json_remove(CAST(record AS TEXT), '$.tracks_dropped_work')"
        db.execute(f"UPDATE session_merge SET record = CAST({without_field} AS BLOB)")


@pytest.mark.parametrize("way", ["amend", "revert", "continue"])
def test_work_of_the_user_is_safe_after_a_merge_by_an_earlier_version(shop: Repository, way: str) -> None:
    task = start(name_user(shop).write({"notes.txt": MINE}))
    commit(task, "Debug", {"notes.txt": f"DEBUG\n{MINE}"})
    commit(shop, "Meanwhile", {"notes.txt": NOTES.replace("number 7", "seven")})
    shop.write({"notes.txt": MINE.replace("number 7", "seven")})
    assert merge(shop, commit=True, keep_open=True).merged
    forget_snapshots(shop)
    if way == "revert":
        task.git("revert", "--no-edit", "HEAD")
        assert list_conflicts(merge(shop, commit=True)) == [("notes.txt", "discarded")]
        assert merge(shop, commit=True, strategy="ours").merged
    else:
        task.write({"notes.txt": f"DEBUG\n{MINE}".replace("number 4", "four")})
        task.git("commit", "-qam", "Debug", "--amend" if way == "amend" else "--no-amend")
        assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    expected = MINE if way == "revert" else f"DEBUG\n{MINE}".replace("number 4", "four")
    assert read(shop, "notes.txt") == expected.replace("number 7", "seven")


@pytest.mark.parametrize(
    ("task", "way"),
    [("folder", "merge"), ("folder", "update"), ("adopted", "adopt")],
    indirect=["task"],
)
def test_restored_work_stays_out_after_the_user_has_changed_it(shop: Repository, task: Repository, way: str) -> None:
    task.git("revert", "--no-edit", "HEAD")
    merge(shop, commit=True, strategy="ours", keep_open=way != "adopt")
    changed = NOTES.replace("number 4", "hidden")
    shop.write({"notes.txt": changed})
    task.git("revert", "--no-edit", "HEAD")
    if way == "update":
        shop.ask(UpdateSession(session="task"))
    elif way == "adopt":
        task.ask(StartSession(name="task", adopt=True))

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert read(shop, "notes.txt") == f"DEBUG\n{changed}"


@pytest.mark.parametrize("commits", [False, True])
def test_stashed_work_stays_out_after_the_user_has_discarded_it(shop: Repository, commits: bool) -> None:
    task = start(name_user(shop).write({"notes.txt": MINE, "draft.txt": "hidden\n"}))
    task.git("stash", "-u")
    assert merge(shop, commit=commits, strategy="ours", keep_open=True).merged
    shop.write({"notes.txt": NOTES, "draft.txt": None})
    task.git("stash", "pop")
    commit(task, "Move", {"notes.txt": None, "moved.txt": f"DEBUG\n{MINE}"})

    report = merge(shop, commit=True)

    assert any("earlier work: draft.txt, notes.txt" in warning for warning in report.warnings)
    assert "hidden" not in shop.git("log", "-p")
    assert read(shop, "moved.txt") == f"DEBUG\n{NOTES}"


@pytest.mark.parametrize(("way", "strategy"), [("revert", "theirs"), ("delete", "theirs"), ("delete", "ours")])
def test_update_does_not_restore_work_that_was_delivered_uncommitted(shop: Repository, way: str, strategy: str) -> None:
    task = start(name_user(shop))
    commit(task, "Feature", {"a.txt": "a\n"})
    task.write({"debug.txt": "debug\n"})
    merge(shop, commit=way == "delete", keep_open=True)
    commit(shop, "Everything", {})
    if way == "revert":
        commit(task, "Debug", {"b.txt": "b\n"})
        task.git("revert", "--no-edit", "HEAD")
    else:
        task.write({"debug.txt": None})

    with pytest.raises(Conflict, match=r"undid in debug\.txt"):
        shop.ask(UpdateSession(session="task"))

    assert merge(shop, commit=True, keep_open=True, strategy=strategy).merged
    shop.ask(UpdateSession(session="task"))
    assert (shop.root / "debug.txt").exists() == (strategy == "ours")
    assert (task.root / "debug.txt").exists() == (strategy == "ours")


def test_work_that_both_sides_dropped_stays_out_if_the_session_restores_it(shop: Repository) -> None:
    task = start(name_user(shop).write({"notes.txt": MINE}))
    commit(task, "Feature", {"a.txt": "a\n"})
    for _ in range(2):
        task.git("revert", "--no-edit", "HEAD")
    shop.git("checkout", "notes.txt")

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert read(shop, "a.txt") == "a\n"


@pytest.mark.parametrize("task", ["adopted"], indirect=True)
def test_work_of_the_user_stays_out_after_an_abandoned_adoption(shop: Repository, task: Repository) -> None:
    shop.ask(AbandonSession(session="task"))
    task.ask(StartSession(name="task", adopt=True))

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert read(shop, "notes.txt") == f"DEBUG\n{MINE}"


DRAFT = "first draft\nsecond draft\nhost = hidden\n"


def drop_draft(shop: Repository) -> Repository:
    """Start a session that stashes the user's work and merges. The user then discards that work."""
    task = start(name_user(shop).write({"notes.txt": NOTES + DRAFT, "plan.txt": DRAFT}))
    task.git("stash", "-u")
    assert merge(shop, commit=True, strategy="ours", keep_open=True).merged
    shop.write({"notes.txt": NOTES, "plan.txt": None})
    return task


REWRITES = [
    {"notes.txt": f"{NOTES}one\ntwo\nhost = hidden\n"},
    {"notes.txt": f"{NOTES}server = 'hidden'\n"},
    {"notes.txt": f"  host=hidden\r\n{NOTES}"},
    {"notes.txt": None, "moved.txt": f"{NOTES}server = hidden\n"},
    {"plan.txt": "server = hidden\n"},
    {"docs/new.txt": "one\ntwo\nthree\nhost = hidden\n"},
]


@pytest.mark.parametrize(
    ("files", "is_reverted"),
    mark_cases(product(REWRITES, [False, True]), lambda files, is_reverted: REWRITES.index(files) % 2 == is_reverted),
)
def test_part_of_the_dropped_work_is_not_committed(shop: Repository, files: dict, is_reverted: bool) -> None:
    task = drop_draft(shop)
    commit(task, "Rewrite", files)
    if is_reverted:
        task.git("revert", "--no-edit", "HEAD")
        commit(task, "Feature", {"a.txt": "a\n"})

    with pytest.raises(Conflict, match="earlier uncommitted work"):
        merge(shop, commit=True)

    assert "hidden" not in shop.git("log", "-p")
    report = merge(shop)
    assert report.merged
    assert any("earlier uncommitted work" in warning for warning in report.warnings)


def test_own_edits_in_the_place_of_dropped_work_are_committed(shop: Repository) -> None:
    commit(drop_draft(shop), "Own", {"notes.txt": f"{NOTES}own line\n", "other.txt": "another draft\n"})

    assert merge(shop, commit=True).merged

    assert shop.git("show", "HEAD:notes.txt") == f"{NOTES}own line"


def test_work_dropped_under_an_earlier_version_is_not_committed(shop: Repository) -> None:
    task = drop_draft(shop)
    forget_snapshots(shop)
    commit(task, "Feature", {"a.txt": "a\n"})
    assert merge(shop, commit=True, keep_open=True).merged
    task.git("stash", "pop")

    with pytest.raises(Conflict, match=r"earlier uncommitted work in notes\.txt, plan\.txt"):
        merge(shop, commit=True)

    assert "hidden" not in shop.git("log", "-p")


@pytest.mark.parametrize("path", ["new.txt", "kept.txt"])
def test_dropped_work_that_moved_to_another_file_is_not_committed(shop: Repository, path: str) -> None:
    commit(name_user(shop), "Start", {"kept.txt": "kept\n"})
    task = start(shop.write({"notes.txt": NOTES + DRAFT}))
    task.git("stash")
    assert merge(shop, commit=True, strategy="ours", keep_open=True).merged
    commit(task, "Extract", {path: f"kept\n{DRAFT}"})

    with pytest.raises(Conflict, match="earlier uncommitted work"):
        merge(shop, commit=True)


@pytest.mark.parametrize("part", ["if a <= b:\n    check()\n", "if a < b:\n", "if a < b:\n    # check()\n"])
def test_dropped_work_without_new_words_is_not_committed(shop: Repository, part: str) -> None:
    committed = f"if a < b:\n    check()\n{NOTES}"
    commit(name_user(shop), "Start", {"notes.txt": committed})
    task = start(shop.write({"notes.txt": part + NOTES + DRAFT}))
    task.git("stash")
    assert merge(shop, commit=True, strategy="ours", keep_open=True).merged
    shop.write({"notes.txt": committed})
    commit(task, "Part", {"notes.txt": part + NOTES})

    with pytest.raises(Conflict, match="earlier uncommitted work"):
        merge(shop, commit=True)
