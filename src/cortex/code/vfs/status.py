"""The status of a workspace's stored versions and its watcher."""

from cortex.code.context import JobContext
from cortex.code.versions import budget, rows
from cortex.code.versions.model import OMISSION_TEXTS
from cortex.code.versions.watch_threads import WATCHERS
from cortex.code.versions.watcher import POLL_SECONDS
from cortex.code.vfs import jobs, results
from cortex.code.vfs.opening import open_versions
from cortex.code.workspaces import access
from cortex.db.connect import query_integer
from cortex.errors import Invalid, Unavailable

LISTED_MAX = 200


def watch_workspace(ctx: JobContext, job: jobs.WatchWorkspace) -> results.VersionsStatus:
    """Turn permanent watching on or off, and wait until the watcher has polled the worktrees."""
    if not ctx.in_worker:
        raise Unavailable("only the worker process watches files", "set code.worker to on, outside a sandbox")
    if not (ctx.settings.versions_mb or job.stop):
        raise Invalid("cannot watch: versions are turned off because code.versions_mb is 0", "set it to a higher value")
    with access.open_workspace(ctx, job) as workspace:
        WATCHERS.watch(workspace.folder, ctx.settings.versions_mb, always=not job.stop)
    return show_status(ctx, jobs.ShowVersionsStatus(workspace=job.workspace))


def show_status(ctx: JobContext, job: jobs.ShowVersionsStatus) -> results.VersionsStatus:
    """Return the status, after pruning in case the budget was lowered."""
    with open_versions(ctx, jobs.ListFiles(workspace=job.workspace)) as opened:
        db = opened.store.db
        megabytes = ctx.settings.versions_mb
        opened.store.budget.enforce()
        thread = WATCHERS.watch(opened.workspace.folder, megabytes) if ctx.in_worker and megabytes else None
        while thread and not thread.has_polled.wait(POLL_SECONDS):
            ctx.progress(0, 0, "reading the worktrees")
        watcher = thread.watcher if thread and not thread.failure else None
        pruned, pruned_at = db.execute("SELECT contents, at FROM pruning").get
        latest = rows.list_latest(db, opened.row.id) if opened.row else []
        left_out = [(each.path, OMISSION_TEXTS[each.omitted]) for each in latest if each.omitted]
        return results.VersionsStatus(
            workspace=opened.workspace.record.name,
            versions=query_integer(db, "SELECT count(*) FROM version"),
            used_bytes=budget.measure_versions(db, budget.list_pinned(db)),
            budget_bytes=opened.store.budget.limit_bytes,
            pruned_contents=pruned,
            pruned_at=pruned_at,
            watched_worktrees=watcher.count if watcher else 0,
            delay_seconds=round(watcher.delay_seconds, 1) if watcher else None,
            always_watched=bool(thread and thread.order.always),
            failures=watcher.failures if watcher else [thread.failure] if thread and thread.failure else [],
            left_out=dict(left_out[:LISTED_MAX]),
            trees=[row for row in rows.list_trees(db) if row.is_named][:LISTED_MAX],
            removed_worktrees=opened.removed_worktrees[:LISTED_MAX],
        )
