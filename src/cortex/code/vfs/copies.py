"""Snapshots, forks and imported sources."""

import os
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

from cortex.base.plurals import format_count
from cortex.code.context import JobContext
from cortex.code.locks.leases import release_tree
from cortex.code.sessions import opening
from cortex.code.sessions.flush_marks import select_unflushed
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.tree import Tree
from cortex.code.trees.walker import FolderWalker
from cortex.code.versions import rows
from cortex.code.versions.model import StoredKind
from cortex.code.vfs import jobs, results
from cortex.code.vfs.opening import VersionedTree, open_versions
from cortex.code.workspaces import access, locating
from cortex.code.workspaces.session_rows import find_by_tree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge
from cortex.git.blobs import CONTENT_BYTES_MAX
from cortex.git.git_layout import real_path
from cortex.git.model import compare_files
from cortex.git.program import GitHead

SOURCE_BYTES_MAX = 1 << 30


def snapshot_tree(ctx: JobContext, job: jobs.SnapshotTree) -> results.CopiedTree:
    with open_versions(ctx, job) as opened:
        numbered = (f"snapshot-{number}" for number in count(1))
        name = job.name or next(name for name in numbered if not rows.find_tree(opened.store.db, name))
        return _copy_opened(opened, name, "snapshot")


def fork_tree(ctx: JobContext, job: jobs.ForkTree) -> results.CopiedTree:
    with open_versions(ctx, job) as opened:
        return _copy_opened(opened, job.name, "virtual")


def import_source(ctx: JobContext, job: jobs.ImportSource) -> results.CopiedTree:
    """Import a folder as a source. All content is copied, so the source outlives the folder."""
    folder = _find_source_folder(ctx, job.folder)
    with access.open_workspace(ctx, job) as workspace:
        db = workspace.work_db
        trees = workspace.trees
        walker = FolderWalker(folder, real_path(ctx.settings.folder), watch=False)
        with closing(DiskTree(walker, trees.algorithm, trees.read_blob)) as tree:
            sizes = (status.st_size for _, status in walker.walk({""}))
            if sum(size for size in sizes if size <= CONTENT_BYTES_MAX) > SOURCE_BYTES_MAX:
                raise TooLarge(f"{folder} holds more than 1 GB", "import a folder inside it")
            tree.refresh(tree.apply, ctx.progress)
            tree.head = GitHead()  # its commit belongs to another repository
            with transaction(db):
                for row in rows.list_trees(db, "source"):
                    if row.origin == str(folder) and row.name in _list_names(job, folder):
                        rows.delete_tree(db, row.name)
                names = _list_names(job, folder)
                name = next((name for name in names if not _is_taken(workspace, name)), names[0])
                return _copy_tree(ctx, workspace, tree, name, "source")


def drop_tree(ctx: JobContext, job: jobs.DropTree) -> results.DroppedTree:
    """Delete a named tree. A worktree's history cannot be dropped, only pruned or forgotten."""
    with access.open_workspace(ctx, job) as workspace, transaction(workspace.work_db) as tx:
        row = rows.find_tree(tx, job.name)
        if row is None or not row.is_named:
            raise NotFound(f"there is no snapshot, fork or source {job.name}", "`cortex vfs status` lists them")
        if (session := find_by_tree(tx, workspace.store.open_tree(row))) and not session.ended_at:
            raise Conflict(f"{row.name} is an open session", "merge or abandon it first")
        if session:
            opening.require_session_owner(tx, ctx.caller, session, "drop its files")
        else:
            opening.require_tree_owner(tx, ctx.caller, row)
        if not job.force and (changes := select_unflushed(tx, row.id, workspace.store.list_changes(row))):
            raise Conflict(
                f"{row.name} has {format_count(len(changes), 'changed file')}", "add --force to discard the changes"
            )
        release_tree(tx, workspace.store.open_tree(row).id)
        rows.delete_tree(tx, row.name)
        return results.DroppedTree(row.name)


def _list_names(job: jobs.ImportSource, folder: Path) -> list[str]:
    return [job.name] if job.name else [folder.name, f"{folder.name}-source"]


def _find_source_folder(ctx: JobContext, name: str) -> Path:
    if not ctx.caller.may_register:
        raise Forbidden("only an admin of all projects may import a folder of this machine", "use such an API key")
    if ctx.caller.folder is None and not Path(name).is_absolute():
        raise Invalid("folder must be an absolute path on the server's machine")
    folder = access.expand_folder(name, Path(ctx.caller.folder or "/"))
    if not (os.access(folder, os.R_OK) and folder.is_dir()):
        raise NotFound(f"the folder {folder} does not exist or cannot be read", "clone or unpack the source first")
    if locating.is_too_wide(folder) or folder.is_relative_to(real_path(ctx.settings.folder)):
        raise Invalid(f"{folder} cannot be a source", "specify a project's folder")
    return folder


def _is_taken(workspace: Workspace, name: str) -> bool:
    with suppress(NotFound):
        workspace.tree(name)
        return True
    # Outside git, the name of a top-level folder already refers to that folder.
    return workspace.trees.git is None and (workspace.trees.root / name).is_dir()


def _copy_opened(opened: VersionedTree, name: str, kind: StoredKind) -> results.CopiedTree:
    opened.check_reads(list(opened.tree.files))
    return _copy_tree(opened.ctx, opened.workspace, opened.tree, name, kind)


def _copy_tree(ctx: JobContext, workspace: Workspace, origin: Tree, name: str, kind: StoredKind) -> results.CopiedTree:
    if _is_taken(workspace, name):
        raise Conflict(f"{name} is already the name of a tree, branch or folder", "choose another name")
    with transaction(workspace.work_db) as tx:
        row = workspace.store.fork_tree(origin, name, ctx.caller.actor, kind)
        opening.save_tree_owner(tx, ctx.caller, row)
    copy = workspace.store.open_tree(row)
    left_out = [change.path for change in compare_files(origin.files, copy.files)]
    return results.CopiedTree(name=name, tree=VersionedTree(ctx, workspace, copy).info, left_out=left_out)
