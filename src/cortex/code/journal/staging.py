"""The disk operations of an atomic multi-file write. `undo` and `clean_up` are safe to interrupt and repeat."""

import logging
import os
import shutil
import stat
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from cortex.base.system.files import move_file, sync_folder, write_link
from cortex.base.system.name_folding import find_fold, is_same_file
from cortex.code.journal import targets
from cortex.code.journal.index_spelling import respell_tracked
from cortex.code.journal.targets import is_folder, list_missing_folders, read_status
from cortex.code.trees.model import name_some, quote_path
from cortex.code.trees.spelling import pair_folders
from cortex.code.trees.tree import ReadBlob
from cortex.errors import Invalid, NotFound, SyncConflict
from cortex.git import paths
from cortex.git.model import EXECUTABLE, LINK, PathChange

logger = logging.getLogger("cortex.code.flush")

# While this file is in the staging folder, the target may be partly changed.
_UNDO_MARKER = "undoable"


class _Step(NamedTuple):
    """One change, with the path of its target file and of the old and new versions in the staging folder."""

    change: PathChange
    target: Path
    old: Path
    new: Path


class StagedWrite(Struct, frozen=True, kw_only=True):
    """A write of several files below `root`, as stored in the journal. Deletions come first. Methods raise OSError."""

    id: str
    root: str
    algorithm: str
    changes: list[PathChange]
    new_folders: list[str]
    old_permissions: dict[str, int] = {}
    # The renames in git's index that belong to this write. See `index_spelling`.
    respellings: dict[str, str] = {}
    # Where `root` is stored. See `trees/origins`.
    source: str = ""

    @property
    def staging(self) -> Path:
        """The folder for old and new versions. It is inside the target, since a rename cannot cross file systems."""
        return Path(self.root, paths.STAGING_PREFIX + self.id)

    @property
    def is_undoable(self) -> bool:
        return (self.staging / _UNDO_MARKER).exists()

    def stage(self, read_blob: ReadBlob, permissions: Mapping[str, int]) -> None:
        """Write the new versions to the staging folder. This is the step that needs disk space."""
        self._make_staging()
        for change, target, _, new in self._list_steps():
            if change.new:
                replaced = read_status(target) if change.old and change.old.mode != LINK else None
                content = read_new_content(change, read_blob)
                _write_durably(new, content, change.new.mode, replaced, permissions.get(change.path))
        self._mark_undoable()

    def rebuild_staging(self, read_stored: ReadBlob) -> None:
        """Recreate a deleted staging folder (as after `git clean -x`) from the stored old versions of the files."""
        self.clean_up()
        self._make_staging()
        lost = []
        fold = find_fold(Path(self.root)) or str
        # After a rename by case, the old name opens the new file.
        written = {fold(change.path): change.new for change in self.changes}
        for step in self._list_steps():
            path = step.change.path
            old = step.change.old
            current, _ = targets.read_file(Path(self.root), path, self.algorithm) if old else (None, None)
            if old is None or current not in {step.change.new, written[fold(path)]}:
                continue
            if (content := read_stored(old.blob)) is None:
                lost.append(path)
            else:
                _write_durably(step.old, content, old.mode, None, self.old_permissions.get(path))
        if lost:
            raise FileNotFoundError(f"{self.staging} was deleted, with the only old version of {name_some(lost)}")
        self._mark_undoable()

    def apply(self) -> None:
        """Move the new versions in and the old ones out. Raises SyncConflict if another program interferes."""
        steps = list(self._list_steps())
        stamps = [_read_stamp(step.target) for step in steps]
        if unexpected := targets.list_unexpected(Path(self.root), self.changes, self.algorithm):
            raise make_sync_conflict(self.root, unexpected)
        respell_tracked(Path(self.root), self.respellings)
        for step in steps:
            try:
                self._apply_step(step)
            except FileExistsError, FileNotFoundError:
                raise make_sync_conflict(self.root, [step.change.path]) from None
        self._sync_folders()
        # If a file was edited after the check above, the edit is now in the staging folder, and `undo` restores it.
        for step, stamp in zip(steps, stamps, strict=True):
            if step.change.old and _read_stamp(step.old) != stamp:
                raise make_sync_conflict(self.root, [step.change.path])

    def undo(self) -> None:
        """Restore the old versions, except for files that were changed again after the write."""
        if not self.is_undoable:
            return
        steps = list(self._list_steps())
        for step in steps:
            if self._is_installed(step):
                _uninstall(step)
        self._remove_empty(self.new_folders)
        for step in reversed(steps):
            # If the new version was moved in but the file is missing, the user deleted it. Leave it deleted.
            if read_status(step.old) and (step.change.new is None or read_status(step.new)):
                self._restore(step)
        self._sync_folders()
        respell_tracked(Path(self.root), {new: old for old, new in self.respellings.items()})

    def prune_folders(self) -> None:
        deleted = (change.path for change in self.changes if change.new is None)
        self._remove_empty([folder for path in deleted for folder in paths.ancestors(path) if folder])

    def respell_folders(self) -> None:
        """Rename the folders whose files moved to another spelling, which on this disk left them where they were."""
        deleted = [change.path for change in self.changes if change.new is None]
        added = [change.path for change in self.changes if change.old is None]
        fold = find_fold(Path(self.root)) if deleted and added else None
        for old, new in sorted(pair_folders(deleted, added, fold).items()) if fold else ():
            if is_same_file(f"{self.root}/{old}", f"{self.root}/{new}") and not list_missing_folders(
                Path(self.root), new
            ):
                with suppress(
                    PermissionError
                ):  # Windows cannot rename a folder in use; git has the new spelling anyway
                    Path(self.root, paths.parent(new), old.rpartition("/")[2]).rename(Path(self.root, new))

    def clean_up(self) -> None:
        """Remove the staging folder. Delete the marker first, so that `undo` never sees a partial folder."""
        if is_folder(self.staging):
            (self.staging / _UNDO_MARKER).unlink(missing_ok=True)
            shutil.rmtree(self.staging)

    def _make_staging(self) -> None:
        self.staging.mkdir(0o700)
        (self.staging / ".gitignore").write_bytes(b"*\n")

    def _mark_undoable(self) -> None:
        (self.staging / _UNDO_MARKER).touch()
        sync_folder(self.staging)
        sync_folder(self.staging.parent)

    def _list_steps(self) -> Iterator[_Step]:
        staging = self.staging
        for number, change in enumerate(self.changes):
            yield _Step(change, Path(self.root, change.path), staging / f"{number}.old", staging / f"{number}.new")

    def _apply_step(self, step: _Step) -> None:
        self._make_parents(step.change.path)
        if step.change.new is None:
            step.target.rename(step.old)
        elif step.change.old:
            _link_or_move(step.target, step.old)  # a hard link, so that the file is never missing
            move_file(step.new, step.target)
        else:
            if is_folder(step.target):
                step.target.rename(step.old)
                if any(targets.walk_files(self.staging, step.old.name)):
                    raise FileExistsError(step.target)
            _link_or_move(step.new, step.target)

    def _make_parents(self, path: str) -> None:
        """Create the missing parent folders. Raises FileExistsError if a link or file is in the way."""
        for folder in list_missing_folders(Path(self.root), path):
            Path(self.root, folder).mkdir()

    def _is_installed(self, step: _Step) -> bool:
        if step.change.new is None or _read_stamp(step.new) not in {None, _read_stamp(step.target)}:
            return False
        current, _ = targets.read_file(Path(self.root), step.change.path, self.algorithm)
        if current and current.blob == step.change.new.blob:
            return True
        if current != step.change.old:
            logger.warning("%s was changed after an interrupted write and stays as it is", step.target)
        return False

    def _restore(self, step: _Step) -> None:
        with suppress(FileExistsError):  # the user replaced its parent folder with a file
            self._make_parents(step.change.path)
            if read_status(step.target) is None:
                step.old.rename(step.target)

    def _remove_empty(self, folders: list[str]) -> None:
        for folder in sorted(set(folders), reverse=True):
            with suppress(OSError):  # the folder is not empty, or is already gone
                if not list_missing_folders(Path(self.root), folder):
                    Path(self.root, folder).rmdir()

    def _sync_folders(self) -> None:
        changed = [*(change.path for change in self.changes), *self.new_folders]
        for folder in {self.staging, *(Path(self.root, path).parent for path in changed)}:
            if is_folder(folder):
                sync_folder(folder)


def make_sync_conflict(root: Path | str, changed: list[str]) -> SyncConflict:
    message = f"{name_some(changed)} in {root} changed during the write or is in the way; nothing was written"
    return SyncConflict(message, "check those paths, then try again")


def read_new_content(change: PathChange, read_blob: ReadBlob) -> bytes:
    assert change.new is not None
    content = read_blob(change.new.blob)
    if content is None:
        raise NotFound(f"the content of {quote_path(change.path)} is not stored", "nothing was written")
    if change.new.mode == LINK and (not content or b"\0" in content):
        raise Invalid(f"the target of the link {quote_path(change.path)} is empty or has a NUL")
    return content


def _write_durably(
    path: Path, content: bytes, mode: int, replaced: os.stat_result | None, permissions: int | None
) -> None:
    if mode == LINK:
        write_link(path, content)
        return
    path.touch(0o777 if mode == EXECUTABLE else 0o666, exist_ok=False)
    with path.open("r+b") as file:
        file.write(content)
        file.flush()
        if replaced:
            _inherit_access(file.fileno(), replaced, executable=mode == EXECUTABLE)
        if permissions is not None:
            path.chmod(permissions & 0o777)
        os.fsync(file.fileno())


def _inherit_access(handle: int, replaced: os.stat_result, *, executable: bool) -> None:
    """Copy the permissions of the replaced file, and its owner if this user is allowed to set it."""
    if sys.platform == "win32":  # a new file inherits the access rules of its folder
        return
    bits = replaced.st_mode & 0o777
    if executable != bool(bits & stat.S_IXUSR):
        bits = bits | (bits & 0o444) >> 2 if executable else bits & 0o666
    with suppress(OSError):
        os.fchown(handle, replaced.st_uid, replaced.st_gid)
    if os.fstat(handle).st_mode & 0o777 != bits:
        os.fchmod(handle, bits)


def _link_or_move(source: Path, target: Path) -> None:
    """Create a hard link, or move the file if hard links are unsupported. Never overwrite the target."""
    try:
        os.link(source, target, follow_symlinks=False)
    except OSError, NotImplementedError:  # some file systems have no hard links
        if read_status(target):
            raise FileExistsError(target) from None
        source.rename(target)


def _uninstall(step: _Step) -> None:
    if step.change.old:
        with suppress(FileNotFoundError):  # only the mode changed, and it is already restored
            step.old.replace(step.target)
    elif read_status(step.new):
        step.target.unlink()
    else:
        step.target.rename(step.new)


def _read_stamp(path: Path) -> tuple[int, ...] | None:
    """Return the stat fields that an edit changes and a rename does not."""
    status = read_status(path)
    return (status.st_ino, status.st_size, status.st_mtime_ns, status.st_mode) if status else None
