"""The staging area of a restore. It collects every change, and applies none before `commit`."""

import filecmp
import itertools
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import apsw
from msgspec import Struct

from cortex.backup.work_folder import make_work_folder
from cortex.base import times
from cortex.base.progress import Progress
from cortex.base.system import files
from cortex.base.system.files import sync_handle
from cortex.db import backup, restore_journal
from cortex.db.connect import Tx, connect, connect_reader, is_writable
from cortex.db.restore_journal import DatabaseStep, FileStep, Overwrite, RestorePlan
from cortex.db.sqlite_errors import translate
from cortex.errors import Conflict, Corrupt, Invalid, Unavailable
from cortex.parts import PartSlot
from cortex.settings import Settings


class StagedWorkspace(NamedTuple):
    """The path at which the replaced workspace will be saved, and the result of comparing with it."""

    before: str | None
    note: str | None
    is_complete: bool


class LockedDatabase(NamedTuple):
    """A database that is about to be replaced. `snapshot` is a copy of it, or None if it is missing.

    `overwrite` holds its write lock. It is None if the database is missing or cannot be opened.
    """

    path: Path
    staged: Path
    snapshot: Path | None
    overwrite: Overwrite | None


class Staging:
    """The changes of one restore. `stack` holds their locks until the restore ends."""

    def __init__(self, settings: Settings, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.stack = stack
        self.stamp = "".join(filter(str.isdigit, times.now()))
        self._settings = settings
        self._numbers = itertools.count()
        # The new content of each file, or None to delete it.
        self._files: dict[Path, Path | None] = {}
        self._databases: list[DatabaseStep] = []
        self._overwrites: dict[str, Overwrite] = {}

    def make_path(self, name: str) -> Path:
        """Return an unused path in the work folder."""
        return self.folder / f"{name}.{next(self._numbers)}"

    def connect(self, path: Path) -> closing[Tx]:
        return closing(connect(path, busy_timeout_ms=self._settings.busy_timeout_ms))

    def read_backup(self, path: Path) -> closing[Tx]:
        """Open a backup where it is, which may be on a full disk."""
        return closing(connect_reader(path, busy_timeout_ms=self._settings.busy_timeout_ms))

    def add_file(self, target: Path, staged: Path | None) -> None:
        """Replace `target` with `staged`, or delete it if `staged` is None."""
        self._files[target.resolve()] = staged

    def add_content(self, target: Path, content: bytes) -> None:
        staged = self.make_path("file")
        staged.write_bytes(content)
        self.add_file(target, staged)

    def save_file(self, target: Path) -> Path:
        """Keep the current content of `target` next to it, and return the path of that copy."""
        saved = self.name_saved_copy(target.resolve())
        self.add_file(saved, self._copy_file(target))
        return saved

    def name_saved_copy(self, target: Path) -> Path:
        return target.with_name(f"{target.name}.before-restore-{self.stamp}.bak")

    @contextmanager
    def borrow_key(self, key: Path) -> Iterator[Path]:
        """Yield a copy of a key as it will be after the restore, with its related keys, and stage changes to them."""
        folder = self.make_path("keys")
        folder.mkdir(mode=0o700)
        names = {path.name for path in self._files} | {key.name}
        with suppress(OSError):
            names.update(path.name for path in key.parent.iterdir())
        sources = {name: self._locate_content(key.with_name(name)) for name in names if _is_related(name, key)}
        for name, source in sources.items():
            if source.is_file():
                shutil.copy(source, folder / name)
        yield folder / key.name
        for path in folder.iterdir():
            if _is_related(path.name, key) and not is_same_content(path, sources.get(path.name)):
                self.add_file(key.with_name(path.name), path)

    def lock_database(self, path: Path, staged: Path) -> LockedDatabase:
        """Stop all writes to a database until the restore ends, so that its snapshot misses no commit."""
        if not (path.parent.is_dir() and os.access(path.parent, os.W_OK)):
            raise Unavailable(f"cannot write to {path.parent}", "make it a writable folder")
        status = files.stat_or_none(path)
        if status is not None and not is_writable(path):
            raise Unavailable(f"{path} is read-only", "make the file and its folder writable, or pass another --db")
        overwrite = None
        if status is not None and status.st_size:
            with suppress(Corrupt, Invalid):
                overwrite = Overwrite(path, staged, self._settings.busy_timeout_ms)
                self.stack.callback(overwrite.close)
        if os.access(files.locate_restore_plan(self._settings.db), os.F_OK):
            raise Conflict(f"another restore of {self._settings.db} is running", "try again when it has ended")
        return LockedDatabase(path, staged, self.take_snapshot(path), overwrite)

    def take_snapshot(self, path: Path) -> Path | None:
        """Copy a database into the work folder, however damaged it is. Return None if it is missing."""
        if files.stat_or_none(path) is None:
            return None
        snapshot = self.make_path("replaced")
        try:
            with self.connect(path) as reader:
                backup.copy_pages(reader, snapshot)
        except Corrupt, Invalid, apsw.CorruptError, apsw.NotADBError:
            if not path.is_file():
                raise
            shutil.copy(path, snapshot)
            with suppress(FileNotFoundError):
                shutil.copy(f"{path}-wal", f"{snapshot}-wal")
        return snapshot

    def add_database(self, locked: LockedDatabase, saved: Path, *, is_workspace: bool = False) -> None:
        target = self._shorten(locked.path)
        snapshot = None
        if locked.overwrite is not None and locked.snapshot is not None:
            self._overwrites[target] = locked.overwrite
            snapshot = self._shorten(locked.snapshot)
        self._databases.append(
            DatabaseStep(
                target=target,
                staged=self._shorten(locked.staged),
                saved=self._shorten(saved),
                snapshot=snapshot,
                is_workspace=is_workspace,
            )
        )

    def commit(self) -> None:
        steps = [self._build_step(target, staged) for target, staged in self._files.items()]
        undoing = [self._build_step(target, self._copy_file(target)) for target in self._files]
        self._sync_folder()
        plan = RestorePlan(
            folder=self.folder.name, folder_inode=self.folder.stat().st_ino, files=steps, databases=self._databases
        )
        restore_journal.commit_plan(self._settings.db, plan, undoing, self._overwrites)

    def _sync_folder(self) -> None:
        """Make the staged files durable, so that the plan can also be finished after a power failure."""
        for path in [*self.folder.rglob("*"), self.folder]:
            if path.is_dir():
                files.sync_folder(path)
            elif path.name != restore_journal.WORK_LOCK and os.access(path, os.W_OK):
                with path.open("rb+") as file:
                    sync_handle(file.fileno())

    def _locate_content(self, target: Path) -> Path:
        return self._files.get(target.resolve()) or target

    def _copy_file(self, path: Path) -> Path | None:
        return shutil.copyfile(path, self.make_path("old")) if path.exists() else None

    def _build_step(self, target: Path, staged: Path | None) -> FileStep:
        return FileStep(self._shorten(target), None if staged is None else self._shorten(staged))

    def _shorten(self, path: Path) -> str:
        place = self.folder.parent
        return str(path.relative_to(place) if path.is_relative_to(place) else path)


@contextmanager
def open_staging(settings: Settings) -> Iterator[Staging]:
    """Yield an empty staging area, and translate the errors of the block."""
    try:
        with make_work_folder(settings.db) as folder, ExitStack() as stack:
            yield Staging(settings, folder, stack)
    except apsw.Error as error:
        raise translate(error, f"the working copy of the backup in {settings.db.parent}") from error
    except OSError as error:
        place = error.filename or settings.db.parent
        raise Unavailable(f"cannot restore: {place}: {error.strerror}", "fix that, then restore again") from None


def is_same_content(path: Path, other: Path | None) -> bool:
    return other is not None and other.is_file() and filecmp.cmp(path, other, shallow=False)


def _is_related(name: str, key: Path) -> bool:
    """Check whether a file is the key itself, one that a rotation replaced, or a key that cluster members share."""
    stem, _, suffix = name.rpartition(".")
    return name == key.name or (stem == key.name and (suffix.isdigit() or suffix in {"votes", "cluster"}))


UNPACK_WORKSPACES = PartSlot[Callable[[Staging, Tx, Progress, str | None], list[Path]]]("restore")
STAGE_WORKSPACES = PartSlot[Callable[[Staging, Settings, list[Path], bool], tuple[list[StagedWorkspace], list[str]]]](
    "restore"
)
RESTORE_WORKSPACE = PartSlot[Callable[[Settings, str, str, str | None, Progress], Struct]]("restore")
