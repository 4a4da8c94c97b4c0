"""Job handlers for workspaces and their index."""

import os
import time
from collections import Counter
from pathlib import Path

from msgspec.structs import asdict

from cortex.base.plurals import format_count
from cortex.code import work_file
from cortex.code.context import JobContext
from cortex.code.index import blob_rows
from cortex.code.model import (
    IndexStatus,
    WorkspaceDeleted,
    WorkspaceDetails,
    WorkspaceList,
    WorkspaceVerification,
)
from cortex.code.storage import measure_database, transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.origins import FolderOrigin
from cortex.code.versions.watch_threads import WATCHERS
from cortex.code.workspaces import access, backup, jobs, locating, registry
from cortex.code.workspaces.session_rows import count_sessions
from cortex.code.workspaces.workspace import Workspace, collect_garbage
from cortex.errors import Conflict, Forbidden, Invalid
from cortex.git.git_layout import real_path

LISTED_FILES_MAX = 200
# `status` parses for at most this long, and reports the rest as pending.
STATUS_SECONDS = 2.0


def index_code(ctx: JobContext, job: jobs.IndexCode) -> IndexStatus:
    target = access.find_target(ctx, job)
    with access.use_workspace(ctx, target.record) as workspace:
        if job.rebuild:
            workspace.index.reset()
        elif job.retry:
            workspace.retry(lambda: _lift_quarantine(workspace))
        workspace.check_index()
        status = _index_target(ctx, workspace, target, None)
        workspace.retry(lambda: list(collect_garbage(workspace.index, workspace.trees, int(time.time()))))
        return status


def show_index_status(ctx: JobContext, job: jobs.ShowIndexStatus) -> IndexStatus:
    """Report on a tree without waiting for a first index."""
    target = access.find_target(ctx, job)
    with access.use_workspace(ctx, target.record) as workspace:
        return _index_target(ctx, workspace, target, time.monotonic() + STATUS_SECONDS)


def create_workspace(ctx: JobContext, job: jobs.CreateWorkspace) -> WorkspaceDetails:
    """Register a folder. Nothing is written to it, and it is not created."""
    if not ctx.caller.may_register:
        raise Forbidden("only an admin of all projects may register a folder of this machine", "use such an API key")
    if ctx.caller.folder is None and not Path(job.root_path or "").is_absolute():
        raise Invalid("root_path must be an absolute path on the server's machine")
    root = access.expand_folder(job.root_path or ".", Path(ctx.caller.folder or "/"))
    existing = next((folder for folder in (root, *root.parents) if os.access(folder, os.F_OK)), None)
    if existing is None or not existing.is_dir():
        raise Invalid(f"{existing or root} is not a folder", "specify a folder, or a path at which one can be created")
    if root.is_relative_to(real_path(ctx.settings.folder)) or root == root.parent:
        raise Invalid(f"{root} cannot be a workspace", "specify a project's folder")
    if job.root_path is None and locating.is_too_wide(root):
        raise Invalid(f"{root} is too broad to index automatically", "specify the folder explicitly")
    location = locating.locate_root(root) if job.root_path else locating.locate_folder(root, ())
    record = registry.create_workspace(ctx.settings.folder, job.name, location, ctx.caller.project, job.workspace_type)
    with access.use_workspace(ctx, record) as workspace:
        return _describe_workspace(workspace)


def list_workspaces(ctx: JobContext, job: jobs.ListWorkspaces) -> WorkspaceList:
    """List accessible workspaces. An unreadable one has no known project, so only callers with full access see it."""
    everything = registry.list_workspaces(ctx.settings.folder)
    visible = [record for record in everything.workspaces if ctx.caller.can_access(record.project)]
    return everything if ctx.caller.projects is None else WorkspaceList(visible)


def show_workspace(ctx: JobContext, job: jobs.ShowWorkspace) -> WorkspaceDetails:
    with access.open_workspace(ctx, job) as workspace:
        return _describe_workspace(workspace)


def delete_workspace(ctx: JobContext, job: jobs.DeleteWorkspace) -> WorkspaceDeleted:
    """Delete a workspace, unless that would lose the only copy of some content."""
    records = registry.list_workspaces(ctx.settings.folder, for_change=True).workspaces
    record = access.choose_record(ctx, records, job.workspace)
    if job.force:  # its container may be gone
        FolderOrigin(ctx.settings.folder / record.id).delete()
    with access.use_workspace(ctx, record) as workspace:
        if not job.force and (only_copies := _count_only_copies(ctx, workspace)):
            raise Conflict(
                f"{record.name} stores {format_count(only_copies, 'file version')} that may exist nowhere else",
                "add --force to delete it anyway",
            )
        WATCHERS.stop(workspace.folder)
        if not job.force and (sessions := count_sessions(workspace.work_db, "open")):
            raise Conflict(
                f"{record.name} has {format_count(sessions, 'open session')}", "add --force to delete it anyway"
            )
        ctx.discard(workspace.searcher_key)
        ctx.discard(workspace.folder)
        registry.delete_workspace(ctx.settings.folder, record)
    return WorkspaceDeleted(record.name, record.root)


def verify_workspace(ctx: JobContext, job: jobs.VerifyWorkspace) -> WorkspaceVerification:
    """Check both databases, then reread every file of the caller's tree, ignoring cached stat data."""
    target = access.find_target(ctx, job)
    with access.use_workspace(ctx, target.record) as workspace:
        content_count, problems = backup.check_work_file(workspace.work_db, ctx.progress)
        if repairs := backup.check_index(workspace.index.db, ctx.progress):
            workspace.index.reset()
            workspace.check_index()
        tree = workspace.tree(start=target.root)
        if not problems:  # a refresh writes to the workspace database
            workspace.refresh(tree, ctx.progress)
            if isinstance(tree, DiskTree):
                tree.distrust_stat_data()
            workspace.view(tree, ctx.progress)
        return WorkspaceVerification(
            workspace=target.record.name,
            ok=not problems,
            files=len(tree.files),
            kept_contents=content_count,
            problems=problems,
            repairs=repairs,
        )


def _count_only_copies(ctx: JobContext, workspace: Workspace) -> int:
    """Count the stored contents that no worktree has."""
    stored = set(work_file.list_contents(workspace.work_db))
    for worktree in workspace.retry(workspace.worktrees):
        if stored:
            tree = workspace.tree(start=Path(worktree.root))
            workspace.refresh(tree, ctx.progress)
            stored -= {entry.blob for entry in tree.files.values()}
    return len(stored)


def _lift_quarantine(workspace: Workspace) -> None:
    with transaction(workspace.index.db) as tx:
        blob_rows.delete_blobs(tx, blob_rows.list_quarantined(tx))


def _describe_workspace(workspace: Workspace) -> WorkspaceDetails:
    return WorkspaceDetails(
        **asdict(work_file.read_record(workspace.work_db, workspace.record.id)),
        worktrees=workspace.retry(workspace.worktrees),
        index_bytes=measure_database(workspace.index.path),
        work_bytes=measure_database(workspace.folder / work_file.WORK_FILE_NAME),
    )


def _index_target(
    ctx: JobContext, workspace: Workspace, target: access.JobTarget, deadline: float | None
) -> IndexStatus:
    started = time.monotonic()
    parsed_before = workspace.indexer.parsed_count

    def index_and_describe() -> IndexStatus:
        view = workspace.view(workspace.tree(target.tree_name, target.root), ctx.progress, deadline)
        lines, units = blob_rows.count_lines_and_units(view.db, view.sources.values())
        skipped = sorted(view.skipped(), key=lambda file: file.reason != "quarantined")
        return IndexStatus(
            tree=view.info,
            source_files=len(view.sources),
            lines=lines,
            units=units,
            languages=dict(Counter(sorted(filter(None, map(view.language, view.sources)))).most_common()),
            parsed=workspace.indexer.parsed_count - parsed_before,
            seconds=round(time.monotonic() - started, 3),
            skipped=skipped[:LISTED_FILES_MAX],
            skipped_count=len(skipped),
            syntax_errors=dict(sorted(view.syntax_errors.items())[:LISTED_FILES_MAX]),
            syntax_error_count=len(view.syntax_errors),
            worktrees=len(workspace.worktrees()),
            index_bytes=measure_database(workspace.index.path),
            in_worker=ctx.in_worker,
            scan_reason=view.tree.walker.feed.failure if isinstance(view.tree, DiskTree) else None,
        )

    return workspace.retry(index_and_describe)


HANDLERS = (
    index_code,
    show_index_status,
    create_workspace,
    list_workspaces,
    show_workspace,
    delete_workspace,
    verify_workspace,
)
