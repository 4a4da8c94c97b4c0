"""Renames by letter case in merges, updates, flushes and restores, on a disk that ignores case."""

import shutil
from itertools import starmap
from pathlib import Path

import pytest
from tests.code.flush.drafts import edit
from tests.code.sessions.history_shop import add_hook, read_status
from tests.code.sessions.shop import list_conflicts, merge, read, start, start_virtual
from tests.disks.project import COMPOSED, DECOMPOSED, edit_line, list_disk, list_edits, list_index
from tests.kills import run_job, run_until_step
from tests.repositories import Repository

from cortex.base import times
from cortex.code.sessions.jobs import MergeSession, PreviewMerge, ResolveConflict, UpdateSession
from cortex.errors import Conflict, Unavailable
from cortex.requests import ForkTree, MoveFiles, PreviewFlush, RestoreFiles, RunFlush, ShowFileHistory

BEFORE = sorted([COMPOSED, "lib/cart.py", "lib/deep/tax.py", "pay.py"])
AFTER = sorted([COMPOSED, "Lib/cart.py", "Lib/deep/tax.py", "Pay.py"])
RENAMES = {"pay.py": "Pay.py", "lib": "Lib"}


def in_soak(*values: object) -> object:
    """Leave a case to the soak, because other tests rename in the same way."""
    return pytest.param(*values, marks=pytest.mark.soak)


def rename(folder: Repository, way: str = "git mv") -> Repository:
    for old, new in RENAMES.items():
        if way == "mv":
            (folder.root / old).rename(folder.root / new)
        elif way == "vfs":
            folder.ask(MoveFiles(path=old, to=new))
        else:
            folder.git("mv", old, "moved")
            folder.git("mv", "moved", new)
    return folder.commit("Rename") if way == "commit" else folder


def edit_both(folder: Repository, number: int) -> Repository:
    for path in ("pay.py", "lib/cart.py"):
        edit_line(folder, path, number)
    return folder


def describe(folder: Repository) -> tuple[list[str], list[int]]:
    """The names and edits of the files, on which git and the disk must agree."""
    assert list_index(folder) == list_disk(folder)
    assert list_edits(folder, "pay.py") == list_edits(folder, "lib/cart.py")
    return list_disk(folder), list_edits(folder, "pay.py")


@pytest.mark.parametrize(
    ("way", "commit"),
    [("mv", True), ("vfs", False), *starmap(in_soak, [("mv", False), ("git mv", False), ("commit", True)])],
)
def test_a_rename_merges_with_edits_of_the_target(shop: Repository, way: str, commit: bool) -> None:
    task = edit_both(rename(start(shop), way), 1)
    edit_both(shop, 3).write({"lib/build.log": "ignored"}).commit("Edit")

    assert shop.ask(PreviewMerge(session="task")).ok
    assert merge(shop, commit=commit).merged

    assert describe(shop) == (AFTER, [1, 3])
    assert read(shop, "Lib/build.log") == "ignored"
    assert not task.root.exists()
    assert commit == (read_status(shop) == [])


@pytest.mark.parametrize("way", ["mv", in_soak("git mv"), "commit"])
def test_edits_merge_into_a_target_that_renamed(shop: Repository, way: str) -> None:
    edit_both(start(shop), 1)
    rename(shop, way)

    assert merge(shop).merged

    assert list_disk(shop) == AFTER
    assert list_edits(shop, "lib/cart.py") == [1]
    assert (BEFORE if way == "mv" else AFTER) == list_index(shop)


@pytest.mark.parametrize("way", ["git mv", in_soak("commit")])
def test_an_update_brings_a_rename(shop: Repository, way: str) -> None:
    task = edit_both(start(shop), 1)
    edit_both(rename(shop, way), 3)

    shop.ask(UpdateSession(session="task"))

    assert describe(task) == (AFTER, [1, 3])
    assert merge(shop).merged is True
    assert describe(shop) == (AFTER, [1, 3])


@pytest.mark.parametrize("way", [in_soak("mv"), "commit"])
def test_an_update_keeps_a_rename(shop: Repository, way: str) -> None:
    task = rename(start(shop), way)
    edit_both(shop, 3).commit("Edit")

    shop.ask(UpdateSession(session="task"))

    assert describe(task) == (AFTER, [3])
    assert merge(shop, commit=True).merged is True
    assert describe(shop) == (AFTER, [3])


def test_a_session_starts_with_a_staged_rename(shop: Repository) -> None:
    task = edit_both(start(rename(shop)), 1)

    assert describe(task) == (AFTER, [1])
    assert merge(shop).merged is True
    assert describe(shop) == (AFTER, [1])


def test_a_folder_name_that_a_checkout_left_is_no_rename(shop: Repository) -> None:
    task = start(shop).write({"lib/build.log": ""})
    rename(shop, "commit")
    task.git("merge", "-q", "--ff-only", "main")
    assert "lib/cart.py" in list_disk(task)

    assert merge(shop).merged is True
    assert describe(shop) == (AFTER, [])


def test_hooks_and_a_new_branch_get_the_rename(shop: Repository) -> None:
    add_hook(shop, "pre-commit", "git add -A")
    edit_both(rename(start(shop), "mv"), 1)

    assert merge(shop, branch="topic").merged

    assert sorted(shop.git("ls-tree", "-rz", "--name-only", "topic").split("\0")[1:-1]) == AFTER
    assert describe(shop) == (BEFORE, [])


def test_a_merged_rename_can_be_undone(shop: Repository) -> None:
    edit_both(rename(start(shop)), 1)
    before = times.now()
    merge(shop)

    with pytest.raises(Conflict, match="one file"):
        shop.ask(RestoreFiles(path="pay.py", version=1))
    assert shop.ask(RestoreFiles(path=".", at=before)).ok

    assert describe(shop) == (BEFORE, [])
    assert read_status(shop) == []


def test_a_rename_in_a_virtual_session_merges(shop: Repository) -> None:
    start_virtual(shop, "task", {})
    for old, new in {**RENAMES, COMPOSED: DECOMPOSED}.items():
        shop.ask(MoveFiles(tree="task", path=old, to=new))
    edit_both(shop, 3)

    assert merge(shop).merged

    assert describe(shop) == (sorted({*AFTER, DECOMPOSED} - {COMPOSED}), [3])


def test_a_rename_is_flushed(shop: Repository, folding_disk: Path) -> None:
    export = Repository(folding_disk / "export", shop.home, git=False)
    shop.ask(ForkTree(name="draft"))
    shop.ask(RunFlush(tree="draft", to=str(export.root)))
    for old, new in RENAMES.items():
        shop.ask(MoveFiles(tree="draft", path=old, to=new))

    shop.ask(RunFlush(tree="draft"))
    shop.ask(RunFlush(tree="draft", to=str(export.root)))

    assert describe(shop) == (AFTER, [])
    assert list_disk(export) == AFTER
    assert shop.ask(PreviewFlush(tree="draft")).files == []


def test_a_flush_does_not_replace_another_spelling(shop: Repository) -> None:
    shop.ask(ForkTree(name="draft"))
    edit(shop, {"Notes.txt": "theirs"})
    shop.write({"notes.txt": "mine"})

    with pytest.raises(Conflict):
        shop.ask(RunFlush(tree="draft"))

    assert read(shop, "notes.txt") == "mine"


@pytest.mark.parametrize(
    ("one", "other", "choice"),
    [("Notes", "notes", "theirs"), ("Docs/a", "docs/a", "ours"), ("New", "new/a", "theirs"), ("é", "e\u0301", "ours")],
)
def test_two_spellings_of_a_new_name_conflict(shop: Repository, one: str, other: str, choice: str) -> None:
    start(shop, "first").write({one: "ours"})
    task = start(shop).write({other: "theirs"})
    merge(shop, "first")
    shop.ask(UpdateSession(session="task"))

    report = merge(shop)

    assert report.merged is False
    assert len(report.conflicts) == 1
    assert read(shop, one) == "ours"
    assert read(task, other) == "theirs"
    shop.ask(ResolveConflict(session="task", conflict=report.conflicts[0].id, take=choice))
    assert merge(shop).merged is True
    assert read(shop, one if choice == "ours" else other) == choice


def test_a_forced_merge_reports_the_spelling_that_it_replaces(shop: Repository) -> None:
    start(shop).write({"notes.txt": "theirs"})
    shop.write({"Notes.txt": "ours"})

    report = merge(shop, strategy="force")

    assert read(shop, "notes.txt") == "theirs"
    assert any("Notes.txt" in note for note in report.notes)


def test_an_ignored_file_of_another_spelling_is_a_conflict(shop: Repository) -> None:
    start(shop).write({"local.py": "theirs"})
    shop.write({".git/info/exclude": "", "Local.py": "mine", ".gitignore": "Local.py\n"})

    assert list_conflicts(merge(shop)) == [("local.py", "ignored")]
    assert read(shop, "Local.py") == "mine"


def test_a_locked_index_stops_a_rename_before_it_begins(shop: Repository) -> None:
    rename(start(shop))
    shop.write({".git/index.lock": ""})

    with pytest.raises(Unavailable, match="new spelling"):
        merge(shop)

    assert describe(shop) == (BEFORE, [])


@pytest.mark.parametrize(("step", "loses_staging"), [(3, False), (9, True), (14, False), (17, True)])
def test_a_killed_rename_loses_nothing(shop: Repository, step: int, loses_staging: bool) -> None:
    edit_both(rename(start(shop)), 1)
    shop.home.close()

    assert run_until_step(lambda: run_job(shop, MergeSession(session="task")), step, after="_apply_step") is None
    for staging in shop.root.glob(".cortex-staging-*") if loses_staging else ():
        shutil.rmtree(staging)
    shop.ask(ShowFileHistory())

    assert describe(shop) == (BEFORE, [])
    assert merge(shop).merged is True
    assert describe(shop) == (AFTER, [1])
