"""The one way in which Cortex changes files, on disk or in a virtual tree."""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeAlias

from cortex import times
from cortex.code.storage import hold_lock, transaction
from cortex.code.trees import paths
from cortex.code.trees.blobs import CONTENT_BYTES_MAX, hash_blob
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import REGULAR, PathChange, quote_path
from cortex.code.trees.tree import Tree
from cortex.code.versions import recording, rows
from cortex.code.versions.model import FileVersion, StoredTree
from cortex.code.versions.secret_files import is_secret_file
from cortex.code.versions.store import VirtualTree
from cortex.code.workspaces import work_file
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Forbidden, Invalid, Sensitive, TooLarge, Unavailable, VersionConflict
from cortex.system.files import replace_whole

_NAME_BYTES_MAX = 255
# Also the spellings that Windows and macOS take for `.git`.
_GIT_NAME = re.compile(r"(\.git|git~1)[. ]*(:.*)?", re.IGNORECASE)


class FileWrite(NamedTuple):
    """A file's new content; None deletes it. Without a mode it keeps its own. Version 0 expects that there is none."""

    path: str
    content: bytes | None
    mode: int | None = None
    expected_version: int | None = None
    permissions: int | None = None


class WriteBatch(NamedTuple):
    """Files that change together or not at all. `cause` is the word that their history shows."""

    files: Sequence[FileWrite]
    author: str
    cause: str = "write"
    expected_revision: str | None = None
    lock_tokens: Sequence[int] = ()


# A guard refuses by raising. Guards of writes run before anything changes, while no other write can.
WriteGuard: TypeAlias = Callable[[Workspace, Tree, WriteBatch], None]
WRITE_GUARDS: tuple[WriteGuard, ...] = ()


def write_files(workspace: Workspace, tree: Tree, batch: WriteBatch) -> list[FileVersion]:
    """Change files, and return the version that each has now. What is overwritten is kept first.

    A write to a virtual tree joins the caller's transaction. One to disk must not be inside a transaction.
    """
    for file in batch.files:
        _check_file(file)
    if isinstance(tree, DiskTree):
        try:
            with hold_lock(workspace.folder / "write.lock"):
                return _write_to_disk(workspace, tree, batch)
        except OSError as error:
            raise Unavailable(f"{error.filename or tree.root} cannot be written ({error.strerror})") from None
    if not isinstance(tree, VirtualTree) or tree.row.kind != "virtual":
        raise Forbidden(f"the tree {tree.name} is read-only", "`cortex workspace fork` makes a copy to write to")
    return _write_to_rows(workspace, tree, batch)


def _check_file(file: FileWrite) -> None:
    for name in re.split(r"[/\\]", file.path):
        if name in {"", ".", ".."} or "\0" in name or len(name.encode()) > _NAME_BYTES_MAX:
            raise Invalid(
                f"{quote_path(file.path) or 'the root'} is not the path of a file", "give one inside the tree"
            )
        if _GIT_NAME.fullmatch("".join(filter(str.isprintable, name))):
            raise Invalid(f"{quote_path(file.path)} belongs to git", "Cortex never writes into .git")
    if len(file.content or b"") > CONTENT_BYTES_MAX:
        raise TooLarge(f"{file.path} is larger than the limit of {CONTENT_BYTES_MAX:,} bytes")


def _check_batch(workspace: Workspace, tree: Tree, row: StoredTree, batch: WriteBatch) -> list[FileVersion]:
    """Run the guards and compare what the writer expects. Returns the versions that it would replace."""
    for guard in WRITE_GUARDS:
        guard(workspace, tree, batch)
    if batch.expected_revision not in {None, tree.revision}:
        raise VersionConflict(f"{tree.name} has changed since revision {batch.expected_revision}", "read it again")
    replaced = [workspace.store.read_latest(row, file.path) for file in batch.files]
    for file, latest in zip(batch.files, replaced, strict=True):
        if file.expected_version == 0 and latest.blob:
            raise VersionConflict(f"{file.path} exists already, at version {latest.version}", "update or delete it")
        if file.expected_version and file.expected_version != latest.version:
            by = f" by {latest.author}" if latest.author else ""
            message = f"{file.path} is at version {latest.version}{by}, not {file.expected_version}"
            raise VersionConflict(message, "read it again")
    _check_folders(tree, batch.files)
    return replaced


def _check_folders(tree: Tree, files: Sequence[FileWrite]) -> None:
    """Refuse a path that would be both a file and a folder."""
    added = {file.path for file in files if file.content is not None and file.path not in tree.files}
    if added:
        after = (tree.files.keys() | added) - {file.path for file in files if file.content is None}
        parents = set(map(paths.parent, after))
        if both := after & parents.union(*map(paths.ancestors, parents)):
            raise Conflict(f"{min(both)} cannot be both a file and a folder", "move or delete what is there")


def _write_to_rows(workspace: Workspace, tree: VirtualTree, batch: WriteBatch) -> list[FileVersion]:
    store, written, changes = workspace.store, [], []
    with transaction(store.db) as tx:
        store.refresh(tree)
        at = times.now()
        for file, latest in zip(batch.files, _check_batch(workspace, tree, tree.row, batch), strict=True):
            blob = mode = size = None
            if file.content is not None:
                if is_secret_file(file.path, file.content):
                    raise Sensitive(f"{file.path} is a secrets file, which Cortex never keeps", "write it on disk")
                blob, size = hash_blob(file.content, store.trees.algorithm), len(file.content)
                mode = file.mode or latest.mode or REGULAR
            new = FileVersion(file.path, 0, blob, mode, file.permissions, size, at, batch.author, batch.cause)
            if new.entry == latest.entry:
                written.append(latest)
            else:
                written.append(store.add_version(tree.row, latest, new, file.content))
                changes.append(PathChange(file.path, latest.entry, new.entry))
        work_file.count_revision(tx)
        store.budget.enforce()
    tree.apply(changes)
    tree.note_previous(changes)
    return written


def _write_to_disk(workspace: Workspace, tree: DiskTree, batch: WriteBatch) -> list[FileVersion]:
    store, names = workspace.store, [file.path for file in batch.files]
    workspace.refresh(tree)
    _check_destinations(workspace, tree, batch.files)
    row = recording.record_tree(store, tree)
    recording.keep_current(store, tree, row, names)
    replaced = _check_batch(workspace, tree, row, batch)
    _replace_files(workspace, tree, batch.files, replaced)
    with transaction(store.db) as tx:
        recording.record_paths(store, tree, row, names)
        for file, before in zip(batch.files, replaced, strict=True):
            after = store.read_latest(row, file.path)
            blob = None if file.content is None else hash_blob(file.content, tree.algorithm)
            if after.version != before.version and after.blob == blob:
                rows.set_author(tx, row.id, after, batch.author, batch.cause)
        written = [store.read_latest(row, name) for name in names]
    workspace.refresh(tree)
    return written


def _check_destinations(workspace: Workspace, tree: DiskTree, files: Sequence[FileWrite]) -> None:
    """Refuse what only the disk shows: ignored links, other repositories, and the folders of git and Cortex."""
    deleted = {file.path for file in files if file.content is None}
    own = workspace.settings.folder.resolve()
    reserved = {own, own.parent, *(tree.git_folders or ())}
    for folder in {folder for file in files for folder in paths.ancestors(file.path) if folder} - deleted:
        full = tree.root / folder
        if full.is_symlink():
            raise Invalid(f"{folder} is a link, and Cortex does not write through links", "give the real path")
        is_other_tree = tree.git_folders and (full / ".git").exists() and folder not in tree.walker.repositories
        if is_other_tree or full in reserved:
            raise Invalid(f"{folder} is not part of this tree", "a worktree is named with `tree`")


def _replace_files(
    workspace: Workspace, tree: DiskTree, files: Sequence[FileWrite], replaced: Sequence[FileVersion]
) -> None:
    for file, latest in zip(files, replaced, strict=True):
        target = tree.root / file.path
        if file.content is None:
            target.unlink(missing_ok=True)
        else:
            target.parent.mkdir(parents=True, exist_ok=True)
            replace_whole(target, file.content)
            target.chmod((file.mode or latest.mode or REGULAR) & 0o777)
