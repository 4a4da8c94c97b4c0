"""Multi-file writes are atomic under any interruption."""

import errno
import os
import shutil
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest
from tests.code.trees.observer import Observer
from tests.kills import describe_folder, run_until_step

from cortex.code.journal import recovery, targets
from cortex.code.work_file import keep_content
from cortex.code.writing.disk import write_files
from cortex.errors import Invalid, OutOfScope, SyncConflict, Unavailable
from cortex.git.blobs import hash_blob
from cortex.git.model import EXECUTABLE, LINK, REGULAR, FileEntry, PathChange

BEFORE = ("edited", "script", "gone/deep/file", "to_folder", "to_file/inner", "to_link")
CHANGES = {
    "edited": REGULAR,
    "script": EXECUTABLE,
    "gone/deep/file": None,
    "to_folder": None,
    "to_folder/inner": REGULAR,
    "to_file/inner": None,
    "to_file": REGULAR,
    "to_link": LINK,
    "new/deep/file": REGULAR,
}


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Observer]:
    fill(tmp_path / "shop")
    with Observer(tmp_path / "shop", tmp_path / "code") as observer:
        observer.files()
        observer.restart()
        yield observer


def fill(root: Path) -> None:
    shutil.rmtree(root, ignore_errors=True)
    for name in BEFORE:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("new" if name == "script" else "old")
        (root / name).chmod(0o600)


def write(place: Observer, modes: dict[str, int | None] = CHANGES, meanwhile: Callable[[], object] = int) -> None:
    blob = hash_blob(b"new", "sha1")
    old = {path: targets.read_file(place.root, path, "sha1")[0] for path in BEFORE}
    changes = [PathChange(path, old.get(path), mode and FileEntry(blob, mode)) for path, mode in modes.items()]
    write_files(
        place.workspace,
        place.root,
        changes,
        {blob: b"new"}.get,
        lambda tx: (tx.execute("INSERT INTO command_run (run) VALUES (x'')"), meanwhile()),
    )


def recover(place: Observer) -> int:
    """Start anew, and return how many rows the writes have committed."""
    with place, place.workspace.serve_job(place.workspace.record, place.settings):
        return place.workspace.work_db.execute("SELECT count(*) FROM command_run").get


def fail(*_arguments: object, **_options: object) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


def test_files_links_modes_and_folders_change_together(place: Observer) -> None:
    write(place)

    found = describe_folder(place.root)
    assert {path for path, mode in CHANGES.items() if mode} | {"to_folder", "new", "new/deep"} == found.keys()
    assert [found["edited"], found["script"]] == [(0o100600, b"new"), (0o100700, b"new")]
    assert Path("new") == found["to_link"][1]


@pytest.mark.parametrize("has_hard_links", [True, False])
@pytest.mark.parametrize("stride", [13, pytest.param(1, marks=pytest.mark.soak)])
def test_a_write_and_its_recovery_can_be_killed_at_any_step(
    place: Observer, stride: int, has_hard_links: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_hard_links:
        monkeypatch.setattr(os, "link", fail)
    before = describe_folder(place.root)
    write(place)
    after = describe_folder(place.root)
    rows = recover(place)
    outcomes = set()

    for step in count(0, stride):
        fill(place.root)
        if run_until_step(lambda: write(place), step, after="save_journal"):
            break
        run_until_step(lambda: recover(place), step * 7 % 36, after="settle_journal")

        committed = recover(place) - rows
        assert (after if committed else before) == describe_folder(place.root), step
        rows += committed
        outcomes.add(committed)
    assert {0, 1} == outcomes


def test_undoing_spares_what_a_user_changed_after_the_crash(place: Observer) -> None:
    run_until_step(lambda: write(place), 0, after="mark_committed")
    (place.root / "edited").write_text("mine")
    (place.root / "new/deep/file").write_text("mine")
    (place.root / "gone/deep/file").write_text("mine")
    (place.root / "script").unlink()

    recover(place)

    files = {path: content for path, (_, content) in describe_folder(place.root).items() if content}
    mine = dict.fromkeys(["edited", "new/deep/file", "gone/deep/file"], b"mine")
    assert mine | dict.fromkeys(["to_folder", "to_file/inner", "to_link"], b"old") == files


def crash_and_delete_staging(place: Observer, step: int = 0, after: str = "mark_committed") -> None:
    run_until_step(lambda: write(place), step, after=after)
    (staging,) = place.root.glob(".cortex-staging-*")
    shutil.rmtree(staging)


@pytest.mark.parametrize(("step", "after"), [(9, "_apply_step"), (0, "mark_committed")])
def test_deleted_staging_folder_is_recovered_from_stored_content(place: Observer, step: int, after: str) -> None:
    before = describe_folder(place.root)
    with place:
        for content in (b"old", b"new"):
            keep_content(place.workspace.work_db, hash_blob(content, "sha1"), content)
    crash_and_delete_staging(place, step, after)
    assert before != describe_folder(place.root)

    run_until_step(lambda: recover(place), 7, after="rebuild_staging")

    assert recover(place) == 0
    assert describe_folder(place.root) == before


def test_unrecoverable_old_version_is_reported(place: Observer) -> None:
    (place.root / "edited").write_text("never seen")
    crash_and_delete_staging(place)

    with pytest.raises(Unavailable, match="only old version of edited"):
        recover(place)
    (place.root / "edited").write_text("restored")
    recover(place)

    assert [(place.root / path).read_text() for path in ("edited", "to_folder")] == ["restored", "old"]


def test_an_old_journal_that_comes_back_changes_nothing(place: Observer) -> None:
    run_until_step(lambda: write(place), 0, after="mark_committed")
    journal = place.workspace.folder / recovery.JOURNAL_NAME
    old = journal.read_bytes()
    recover(place)
    write(place)
    after = describe_folder(place.root)

    journal.write_bytes(old)
    recover(place)

    assert after == describe_folder(place.root)


@pytest.mark.parametrize("path", ["edited", "gone/deep/file", "to_file/other", "new"])
@pytest.mark.parametrize("moment", ["before the check", "after the check"])
def test_an_edit_during_the_write_wins(
    place: Observer, path: str, moment: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = describe_folder(place.root)

    def edit(*_arguments: object) -> None:
        (place.root / path).write_text("mine")

    if moment == "after the check":
        monkeypatch.setattr(targets, "list_unexpected", edit)
    with pytest.raises(SyncConflict):
        write(place, meanwhile=edit if moment == "before the check" else int)

    found = describe_folder(place.root)
    assert found[path][1] == b"mine"
    assert found == before | {path: found[path]}
    assert recover(place) == 0


@pytest.mark.parametrize(("owner", "name"), [(os, "fsync"), (os, "symlink"), (recovery, "mark_committed")])
def test_a_full_disk_changes_nothing(
    place: Observer, owner: object, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = describe_folder(place.root)
    monkeypatch.setattr(owner, name, fail)

    with pytest.raises(Unavailable, match="No space"):
        write(place)

    assert describe_folder(place.root) == before
    assert recover(place) == 0


def test_nothing_is_written_outside_through_a_link_or_into_git(place: Observer, tmp_path: Path) -> None:
    (tmp_path / "outside").mkdir()
    (place.root / "link").symlink_to(tmp_path / "outside")
    before = describe_folder(place.root)

    for path in ("../outside/x", f"{tmp_path}/outside/x", ".git/x", "a/.GIT./x", ".g\u200cit/x", "git~1/x", ""):
        with pytest.raises(OutOfScope):
            write(place, {path: REGULAR})
    with pytest.raises(SyncConflict, match="link"):
        write(place, {"link/x": REGULAR})
    with pytest.raises(Invalid, match="one of its parent folders is a file"):
        write(place, {"a": LINK, "a/x": REGULAR})

    assert describe_folder(place.root) == before
    assert describe_folder(tmp_path / "outside") == {}
