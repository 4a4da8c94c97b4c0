"""The commit of a restore, which replaces several databases and files as one change.

A restore prepares everything in a work folder. Writing its plan to `<db>.restoring` is the commit point. If the
process dies before that, nothing has changed. If it dies afterwards, the next process carries out the plan before it
uses the database. Every step can be repeated.
"""

import json
import os
import shutil
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import apsw
import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.base.system import file_lock, files, private_files
from cortex.db import backup, litestream
from cortex.db.connect import Tx, connect, enable_wal, refuse_taken_over, set_lock_wait
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError, Unavailable

WORK_LOCK = "work.lock"
FINISH_WAIT_SECONDS = 60
_CHECKPOINT_WAIT_MS = 1_000
# With a small cache, copied pages reach the write-ahead log at once, so a full disk is noticed before the commit.
_CACHE_KIB = 40

# Litestream's reader never leaves. This short wait is for other readers, in case Litestream is not running.
REPLICATED_WAIT_SECONDS = 0.1
_POLL_SECONDS = 0.005


class FileStep(Struct, frozen=True):
    """Copy `staged` to `target`, or delete `target` if `staged` is None."""

    target: str
    staged: str | None


class DatabaseStep(Struct, frozen=True, kw_only=True):
    """Replace the database `target` with `staged`, and keep its old content as `saved`.

    If there is a `snapshot` of the old content, the database is overwritten in place, because other processes may
    have it open. Otherwise it is missing or cannot be opened, and its files are renamed.
    """

    target: str
    staged: str
    saved: str
    snapshot: str | None
    is_workspace: bool = False


class RestorePlan(Struct, frozen=True, kw_only=True):
    """The content of `<db>.restoring`. Paths inside the database's folder are relative, so the folder can be moved."""

    folder: str
    folder_inode: int
    files: list[FileStep]
    databases: list[DatabaseStep]


class Overwrite:
    """A write transaction that replaces every page of a database. It reads no table, so tables may be damaged."""

    def __init__(self, target: Path, staged: Path, busy_timeout_ms: int) -> None:
        """Take the write lock of `target`. `staged` may still be changed until `prepare` is called."""
        self._path = target
        with ExitStack() as stack, self._translate_errors():
            self._target = connect(target, busy_timeout_ms=busy_timeout_ms, pages_kib=_CACHE_KIB)
            stack.callback(self._target.close)
            # A file that was just restored has no write-ahead log yet, and its write lock would block the snapshot.
            enable_wal(self._target, busy_timeout_ms)
            source = stack.enter_context(closing(connect(staged, busy_timeout_ms=busy_timeout_ms)))
            if source.pragma("page_size") != (page_bytes := self._target.pragma("page_size")):
                source.execute(f"PRAGMA journal_mode = DELETE; PRAGMA page_size = {page_bytes}; VACUUM").fetchall()
            self._copying = self._target.backup("main", source, "main")
            stack.callback(self._copying.close, force=True)
            self._copying.step(0)
            self._stack = stack.pop_all()

    def prepare(self) -> None:
        """Write all pages but the last, which would commit the transaction."""
        with self._translate_errors():
            self._copying.step(0)
            self._copying.step(self._copying.remaining - 1)
        refuse_taken_over(self._target)

    def commit(self) -> None:
        with self._translate_errors():
            self._copying.step(-1)
            self._copying.finish()
        refuse_taken_over(self._target)
        set_lock_wait(self._target, _CHECKPOINT_WAIT_MS)
        with suppress(apsw.Error):  # If a reader still needs the old pages, a later checkpoint overwrites them.
            if wait_for_readers(self._target, _CHECKPOINT_WAIT_MS / 1_000):
                self._target.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)

    def close(self) -> None:
        """Release the lock. Without `commit`, the database is unchanged."""
        self._stack.close()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except apsw.Error as error:
            raise translate(error, str(self._path)) from error


def commit_plan(
    database: Path, plan: RestorePlan, undoing: Sequence[FileStep], overwrites: Mapping[str, Overwrite]
) -> None:
    """Commit a plan and carry it out. The caller holds the lock of its work folder.

    `undoing` has the reverse of each file step. Files come first, so that one that cannot be replaced cancels the
    restore while the databases are still unchanged.
    """
    path = Path(files.locate_restore_plan(database))
    for overwrite in overwrites.values():
        overwrite.prepare()
    with files.replace_file(path, check=lambda: files.refuse_existing(path)) as file:
        file.write(json.dumps(msgspec.to_builtins(plan)).encode())  # `json` can encode paths that are not UTF-8
    for done, step in enumerate(plan.files):
        try:
            _install_file(path.parent, step)
        except (OSError, CortexError) as error:
            with _report_unfinished(path):
                for reverse in reversed(undoing[:done]):
                    _install_file(path.parent, reverse)
                _remove_durably(path)
            reason = error.strerror if isinstance(error, OSError) else error.message
            raise Unavailable(f"cannot write {path.parent / step.target}: {reason}", "nothing was changed") from None
    with _report_unfinished(path):
        for replacing in plan.databases:
            _install_database(path.parent, replacing, overwrites.get(replacing.target))
        _remove_durably(path)


def finish_restore(database: Path | str) -> None:
    """Wait for a committed restore to end, or finish it if its process has died."""
    path = Path(files.locate_restore_plan(database))
    with _report_unfinished(path):
        if (plan := _read_plan(path)) is None:
            return
        folder = path.parent / plan.folder
        try:
            _refuse_foreign_plan(path, plan)
            lock = (folder / WORK_LOCK).open("rb+")
        except FileNotFoundError:
            if _read_plan(path) == plan:
                raise
            return  # Another process has just finished it.
        with lock, file_lock.hold_lock(lock.fileno(), path, seconds=FINISH_WAIT_SECONDS):
            if _read_plan(path) != plan:
                return
            for step in plan.files:
                _install_file(path.parent, step)
            for replacing in plan.databases:
                _install_database(path.parent, replacing, None)
            _remove_durably(path)
        shutil.rmtree(folder, ignore_errors=True)


def _read_plan(path: Path) -> RestorePlan | None:
    try:
        content = path.read_bytes()
    except FileNotFoundError, NotADirectoryError:
        return None
    return msgspec.convert(json.loads(content), RestorePlan)


def _refuse_foreign_plan(path: Path, plan: RestorePlan) -> None:
    """Refuse a plan of another user, and a copied one that would change files outside its new folder."""
    if sys.platform != "win32" and path.stat().st_uid != os.geteuid():
        raise Unavailable("another user began it")
    place = path.parent.resolve()
    names: list[str | None] = [plan.folder]
    names += [name for step in plan.files for name in (step.target, step.staged)]
    names += [name for step in plan.databases for name in (step.target, step.staged, step.saved, step.snapshot)]
    is_contained = all(place in (place / name).resolve().parents for name in names if name is not None)
    if not is_contained and (place / plan.folder).stat().st_ino != plan.folder_inode:
        raise Unavailable("it was begun in another folder")


@contextmanager
def _report_unfinished(path: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, CortexError, apsw.Error, ValueError, msgspec.ValidationError) as error:
        reason = error.message if isinstance(error, CortexError) else error
        raise Unavailable(
            f"cannot finish the restore of {path.with_suffix('')}: {reason}",
            f"fix that, and the next command finishes it; or delete {path} and restore again",
        ) from error


def _install_file(place: Path, step: FileStep) -> None:
    target = place / step.target
    if step.staged is not None:
        _copy_file(place / step.staged, target)
    elif target.exists():
        _remove_durably(target)


def _install_database(place: Path, step: DatabaseStep, overwrite: Overwrite | None) -> None:
    target = place / step.target
    staged = place / step.staged
    if not staged.exists():
        return
    if step.snapshot is None:
        _rename_into_place(staged, target, place / step.saved)
    else:
        _move_file(place / step.snapshot, place / step.saved)
        with closing(overwrite or Overwrite(target, staged, limits.BUSY_TIMEOUT_MS)) as locked:
            if overwrite is None and step.is_workspace:
                _save_late_versions(target, place / step.saved)
            locked.commit()
        _remove_durably(staged)
    if step.is_workspace:
        os.utime(target.parent.parent)  # Other processes cache the list of workspaces until this time changes.


def _save_late_versions(workspace: Path, saved: Path) -> None:
    """Save a workspace once more. A file watcher does not look for a plan, so it may have written since the kill."""
    late = saved.with_suffix(".late.bak")
    if not late.exists():
        with closing(connect(workspace, busy_timeout_ms=limits.BUSY_TIMEOUT_MS)) as reader:
            backup.copy_pages(reader, late)


def _rename_into_place(staged: Path, target: Path, saved: Path) -> None:
    for ending in ("-wal", "-shm", ""):
        if not Path(f"{saved}{ending}").exists():
            _move_file(Path(f"{target}{ending}"), Path(f"{saved}{ending}"))
    _move_file(staged, target)


def _move_file(source: Path, target: Path) -> None:
    """Move a file if it still exists, even to another disk."""
    if not source.exists():
        return
    private_files.make_folder(target.parent)
    if source.parent.stat().st_dev == target.parent.stat().st_dev:
        files.move_file(source, target)
        files.sync_folder(target.parent)
    else:
        _copy_file(source, target)
        _remove_durably(source)


def _copy_file(source: Path, target: Path) -> None:
    private_files.make_folder(target.parent)
    with source.open("rb") as content, files.replace_file(target) as file:
        shutil.copyfileobj(content, file)


def _remove_durably(path: Path) -> None:
    files.remove_file(path)
    files.sync_folder(path.parent)


def wait_for_readers(connection: Tx, seconds: float) -> bool:
    """Copy all earlier commits from the log to the file. Return False if a reader still prevents that after `seconds`.

    Call this before a forced checkpoint, which blocks all writers while it waits. That could also empty the log in the
    moment in which Litestream renews its snapshot, and the replica would then miss commits.
    """
    if not litestream.is_replicated(connection):
        return _copy_log(connection, seconds)
    if not _copy_log(connection, REPLICATED_WAIT_SECONDS):
        return False
    # This may be that moment. If so, Litestream now commits a row, and its new snapshot is in the way again.
    time.sleep(REPLICATED_WAIT_SECONDS)
    return _copy_log(connection, REPLICATED_WAIT_SECONDS)


def _copy_log(connection: Tx, seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    wanted = None
    while True:
        with suppress(apsw.BusyError):  # another checkpoint is running
            frames, copied = connection.wal_checkpoint("main", apsw.SQLITE_CHECKPOINT_PASSIVE)
            if wanted is None:
                wanted = frames
            if copied >= wanted or frames < wanted:  # a log restarts only after all of it was copied
                return True
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_SECONDS)
