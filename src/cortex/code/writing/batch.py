"""A set of files to write atomically, and the check that no lock forbids it."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from cortex.code.locks import leases
from cortex.code.locks.leases import LockHolder, LockTarget
from cortex.code.trees.tree import Tree
from cortex.code.units import Unit
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.git import paths
from cortex.git.blobs import hash_blob

# The cause recorded for versions that a session receives from its target. Globs and locks do not apply to them.
FOLLOW_CAUSE = "follow"


class FileWrite(NamedTuple):
    """A file's new content, or None to delete it. `mode` defaults to the old one. Version 0 means it must be new."""

    path: str
    content: bytes | None
    mode: int | None = None
    expected_version: int | None = None
    permissions: int | None = None


class WriteBatch(NamedTuple):
    """Files that change together or not at all. `cause` is the label shown in their history."""

    files: Sequence[FileWrite]
    author: str
    cause: str = "write"
    expected_revision: str | None = None
    lock_tokens: Sequence[int] = ()
    # The tree that is being flushed or merged.
    source: Tree | None = None
    # A callback that writes the caller's own rows in the transaction that commits the files.
    record: Callable[[Tx], object] = lambda _tx: None
    # True if the caller holds the lock of git's index, and updates the index after the write.
    updates_index: bool = False


def check_locks(workspace: Workspace, tree: Tree, batch: WriteBatch) -> None:
    """Raise LockConflict if the batch lacks the token of a lock that it touches, or has an expired token.

    A flush or merge implicitly has the tokens of the locks that were taken in its source.
    """
    if batch.cause == FOLLOW_CAUSE:  # the session only receives changes that were written elsewhere
        return
    active_leases = leases.list_leases(workspace.work_db)
    for token in batch.lock_tokens:
        leases.get_own_lease(active_leases, token, batch.author)
    files = {file.path: file for file in batch.files}
    touched = {*files, *(folder for path in files for folder in paths.ancestors(path))}
    for lease in active_leases:
        is_carried = lease.token in batch.lock_tokens or (batch.source and batch.source.id == lease.holder.tree_id)
        path, unit = lease.target
        if is_carried or path not in touched:
            continue
        if not unit or path not in files or _changes_unit(workspace, tree, files[path], lease.target):
            is_own = lease.holder == LockHolder(batch.author, tree.id)
            hint = f"if it is yours, pass the lock token {lease.token}" if is_own else "wait, or work elsewhere"
            raise lease.make_conflict(hint)


def _changes_unit(workspace: Workspace, tree: Tree, file: FileWrite, target: LockTarget) -> bool:
    """Check whether a write changes the locked symbol. A version that cannot be parsed changes all symbols."""
    old = new = None
    if entry := tree.files.get(file.path):
        old = workspace.units_of(tree, file.path, entry.blob)
    if file.content is not None:
        draft = Tree("", "", "virtual", lambda _blob: file.content)
        new = workspace.units_of(draft, file.path, hash_blob(file.content, workspace.trees.algorithm))
    return [] in (old, new) or _hash_units(old or [], target) != _hash_units(new or [], target)


def _hash_units(units: list[Unit], target: LockTarget) -> list[tuple[str, str]]:
    """Return the body hashes of a symbol and its members. In Go and Rust, members are defined outside their type."""
    inside = (unit for unit in units if target.contains(LockTarget(target.path, unit.qualified_name)))
    return sorted((unit.qualified_name, unit.body_hash) for unit in inside)
