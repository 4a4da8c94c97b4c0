"""Job handlers for files and their versions."""

from functools import partial

from cortex.code.context import JobContext
from cortex.code.versions import budget, rows
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion
from cortex.code.versions.patches import DIFF_CHARACTERS_MAX, PatchSide, format_patch
from cortex.code.versions.store import VirtualTree
from cortex.code.versions.watch_threads import WATCHERS
from cortex.code.versions.watcher import POLL_SECONDS
from cortex.code.vfs import copies, editing, forgetting, jobs, reading, restoring, results
from cortex.code.vfs.opening import VersionedTree, open_versions
from cortex.code.workspaces import access
from cortex.db.connect import query_integer
from cortex.errors import Invalid, NotFound, Unavailable
from cortex.git.blobs import decode_text

LISTED_MAX = 200


def _diff_files(ctx: JobContext, job: jobs.DiffFiles) -> results.FileDifferences:
    """Compute diffs. For a version whose content is not stored, show the reason instead of its lines."""
    with open_versions(ctx, job, job.path) as opened:
        path = opened.locate(job.path)
        new = opened.select(path, job.to_version, job.until)
        source, old = _choose_old_side(opened, path, job, new)
        if path and not (old or new or opened.list_history(path)):
            raise NotFound(f"no version of {path} was recorded", "ignored files are left out")
        names = old.keys() | new.keys()
        if source.tree.kind == "commit" and not (job.to_version or job.until):  # ignore git's conversions
            names &= {change.path for change in opened.workspace.changes(opened.tree, source.tree)}
        pairs = [(old.get(name, FileVersion(name, 0)), new.get(name, FileVersion(name, 0))) for name in sorted(names)]
        pairs = [(before, after) for before, after in pairs if before.entry != after.entry]
        files = []
        size = 0
        for before, after in pairs[: job.limit]:
            ctx.check_cancelled()
            files.append(_compare_versions(source, before, opened, after))
            if (size := size + len(files[-1].diff)) > DIFF_CHARACTERS_MAX:
                break
        return results.FileDifferences(tree=opened.info, files=files, total=len(pairs))


def _choose_old_side(
    opened: VersionedTree, path: str, job: jobs.DiffFiles, new: dict[str, FileVersion]
) -> tuple[VersionedTree, dict[str, FileVersion]]:
    if job.source or job.version or job.at:
        source = opened.open_other(job.source)
        return source, source.select(path, job.version, job.at)
    if new.keys() <= {path} and (history := opened.list_history(path)):
        number = job.to_version or new.get(path, history[0]).version
        earlier = next((each for each in history if each.version < number or each.cause == "base"), None)
        return opened, {path: earlier} if earlier else {}
    tree = opened.tree
    workspace = opened.workspace
    if isinstance(tree, VirtualTree):
        base = opened.store.open_base(tree.row)
    elif tree.kind == "folder" and opened.row:
        return opened, opened.select(path, at=opened.row.complete_since)
    else:
        base = workspace.trees.open_commit(tree.head.commit)
    source = VersionedTree(opened.ctx, workspace, base)
    return source, source.select(path)


def _compare_versions(
    source: VersionedTree, old: FileVersion, opened: VersionedTree, new: FileVersion
) -> results.FileDifference:
    opened.check_reads([new.path])
    text = format_patch(
        PatchSide(old.path, old.entry, partial(_read_text, source, old)),
        PatchSide(new.path, new.entry, partial(_read_text, opened, new)),
    )
    return results.FileDifference(
        new.path, "deleted" if not new.blob else "changed" if old.blob else "added", old.version, new.version, text
    )


def _read_text(opened: VersionedTree, version: FileVersion) -> str | None:
    if version.omitted == "secret":
        raise NotFound(OMISSION_TEXTS["secret"])
    if opened.is_withheld(version):
        raise NotFound("ignored files are left out")
    return decode_text(opened.load(version)[1]) if version.blob else ""


def _watch_workspace(ctx: JobContext, job: jobs.WatchWorkspace) -> results.VersionsStatus:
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


HANDLERS = (
    reading.read_file,
    reading.list_files,
    reading.show_history,
    _diff_files,
    editing.create_file,
    editing.update_file,
    editing.write_file,
    editing.edit_file,
    editing.move_files,
    editing.copy_files,
    editing.delete_files,
    restoring.restore_files,
    copies.snapshot_tree,
    copies.fork_tree,
    copies.import_source,
    copies.drop_tree,
    forgetting.forget_versions,
    forgetting.forget_text,
    show_status,
    _watch_workspace,
)
