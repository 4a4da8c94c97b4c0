"""Atomic changes to files in a folder together with rows in the workspace database."""

import secrets
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from cortex.base.system.name_folding import find_fold
from cortex.code.journal import recovery, targets
from cortex.code.journal.staging import StagedWrite
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.tree import ReadBlob
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.errors import OutOfScope, Unavailable
from cortex.git import paths
from cortex.git.git_layout import is_linked_worktree, real_path
from cortex.git.model import PathChange


def write_files(
    workspace: Workspace,
    root: Path,
    changes: Sequence[PathChange],
    read_blob: ReadBlob,
    record: Callable[[Tx], object] = lambda _tx: None,
    permissions: Mapping[str, int] | None = None,
    respellings: Mapping[str, str] | None = None,
) -> None:
    """Apply changes to the folder `root`, creating it if needed. Raises SyncConflict unless each `old` matches.

    `record` runs before any file changes, in the transaction that commits the write, and may refuse it by raising.
    Neither `record` nor `read_blob` may refresh a tree. A file keeps its permissions unless `permissions` lists it.
    """
    assert not workspace.work_db.in_transaction, "the write has to end with a commit"
    root = real_path(root)
    changes = [PathChange(change.path, change.old, change.new) for change in changes if change.old != change.new]
    check_destinations(workspace, root, changes)
    with recovery.lock_folders(workspace.folder, workspace.work_db):
        try:
            write = replace(_plan_write(root, changes, workspace.trees.algorithm), respellings=dict(respellings or {}))
            root.mkdir(parents=True, exist_ok=True)
            recovery.save_journal(workspace.folder, write)
            write.stage(read_blob, permissions or {})
            with transaction(workspace.work_db) as tx:
                record(tx)
                recovery.mark_applying(workspace.folder)
                write.apply()
                recovery.mark_committed(tx, write)
        except OSError as error:
            raise Unavailable(f"cannot write to {root}: {error}", "nothing was changed") from None
        finally:
            recovery.finalize_journal(workspace.folder, workspace.work_db)
    if isinstance(tree := workspace.trees.by_key.get(root), DiskTree):
        for change in changes:
            tree.suspect(change.path)


def check_destinations(workspace: Workspace, root: Path, changes: Sequence[PathChange]) -> None:
    """Raise OutOfScope for a path outside `root`, or inside git's folder, Cortex's folder or a nested worktree."""
    targets.check_paths(changes)
    reserved = {real_path(workspace.settings.folder), *(workspace.trees.git_folders or ())}
    for folder in {folder for change in changes for folder in paths.ancestors(change.path)}:
        if root / folder in reserved or (folder and is_linked_worktree(root / folder)):
            raise OutOfScope(f"{root / folder} belongs to git, Cortex or another worktree", "choose another path")


def _plan_write(root: Path, changes: Sequence[PathChange], algorithm: str) -> StagedWrite:
    if fold := find_fold(root):  # git can track one file of this disk under two spellings
        changes = list(
            {
                (fold(change.path), change.old, change.new) if change.old else change: change for change in changes
            }.values()
        )
    added = (change.path for change in changes if change.old is None)
    replaced = {change.path: targets.read_status(root / change.path) for change in changes if change.old}
    return StagedWrite(
        id=secrets.token_hex(8),
        root=str(root),
        algorithm=algorithm,
        changes=sorted(changes, key=lambda change: change.new is not None),
        new_folders=sorted({folder for path in added for folder in targets.list_missing_folders(root, path)}),
        old_permissions={path: status.st_mode for path, status in replaced.items() if status},
    )
