"""Resolving flush conflicts. The chosen version is written to the tree, and the target's version is marked as seen."""

import posixpath
from contextlib import closing, suppress

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.context import JobContext
from cortex.code.flush.jobs import ResolveFlush
from cortex.code.flush.model import ResolvedFlush
from cortex.code.flush.plans import FlushPlan, open_plan
from cortex.code.merge.resolution import list_auto_resolved
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.merge_orders import MergeOrder
from cortex.code.sessions.flush_marks import FlushMark, MergedLines, ResolvedEntry
from cortex.code.sessions.merged_lines import join_spans, locate_merged_lines
from cortex.code.storage import transaction
from cortex.code.workspaces.access import find_target
from cortex.code.writing.batch import FileWrite, WriteBatch
from cortex.code.writing.files import write_files
from cortex.db.connect import Tx
from cortex.errors import Forbidden, MergeFailed, NotFound, TooLarge
from cortex.git.blobs import hash_blob
from cortex.git.model import LINK, FileEntry, PathChange
from cortex.git.paths import is_at_or_below

_CHOOSE_HINT = "choose `tree` (edit the file there first if needed) or `target` for this file"


def resolve_flush(ctx: JobContext, job: ResolveFlush) -> ResolvedFlush:
    with open_plan(ctx, find_target(ctx, job), job) as plan:
        top = posixpath.normpath(f"/{job.path}").lstrip("/")
        revision = plan.source.tree.revision
        chosen = [change for change in plan.diverged if is_at_or_below(change.path, top)]
        if not chosen:
            raise NotFound(f"there is no conflict to resolve at {job.path}", "see `cortex flush preview`")
        for change in () if ctx.caller.may_read_secrets else chosen:
            _refuse_hidden(plan, change)
        files: list[FileWrite] = []
        auto_resolved: list[AutoResolution] = []
        merged = plan.merged_lines
        if job.use == "merge":
            files, auto_resolved = _merge_files(ctx, plan, chosen)
            merged = _collect_merged_lines(plan, files, auto_resolved)
        elif job.use == "target":
            files = [_copy(plan, change) for change in chosen]
            merged = {}
        marks = {change.path: _make_mark(change.old, merged.get(change.path)) for change in chosen}

        def record(tx: Tx) -> None:
            plan.target.marks.save(tx, marks)

        if job.use == "tree":
            with transaction(plan.workspace.work_db) as tx:
                record(tx)
        else:
            batch = WriteBatch(files, ctx.caller.actor, "resolve", revision, job.lock_tokens, record=record)
            write_files(plan.workspace, plan.source.tree, batch)
        return ResolvedFlush(list(marks), FlushPlan(plan.target).conflicts, auto_resolved)


def _make_mark(seen: FileEntry | None, merged: MergedLines | None) -> FlushMark:
    if seen and merged:
        return FlushMark(ResolvedEntry(seen.blob, seen.mode, merged), seen)
    return FlushMark(seen, seen)


def _collect_merged_lines(
    plan: FlushPlan, files: list[FileWrite], resolutions: list[AutoResolution]
) -> dict[str, MergedLines]:
    """Combine the newly merged lines with those of earlier resolutions that have not been flushed."""
    new_lines = {resolution.path: resolution.lines for resolution in resolutions}
    merged = {}
    for file in files:
        assert file.content is not None, "a merge deletes no file"
        lines = new_lines.get(file.path, ())
        if earlier := plan.merged_lines.get(file.path):
            lines += locate_merged_lines(plan.source.tree, earlier, file.content)
        if lines:
            merged[file.path] = MergedLines(hash_blob(file.content, plan.workspace.trees.algorithm), join_spans(lines))
    return merged


def _refuse_hidden(plan: FlushPlan, change: PathChange) -> None:
    """Raise Forbidden for a secrets file or an ignored file, since a resolution would reveal or replace its content."""
    if change.old and (change.path not in plan.target.tree.files or _is_secret(plan, change.path)):
        message = f"{change.path} is a secrets file or an ignored file in the target"
        raise Forbidden(message, "over the network, only an admin of all projects may resolve such files")


def _is_secret(plan: FlushPlan, path: str) -> bool:
    with suppress(TooLarge):  # for a large file, judge by the name alone
        return is_secret_file(path, plan.target.read(path))
    return is_secret_file(path)


def _copy(plan: FlushPlan, change: PathChange) -> FileWrite:
    if change.old is None:
        return FileWrite(change.path, None)
    return FileWrite(change.path, plan.target.read(change.path), change.old.mode)


def _merge_files(
    ctx: JobContext, plan: FlushPlan, changes: list[PathChange]
) -> tuple[list[FileWrite], list[AutoResolution]]:
    with closing(FileMerger(plan.workspace, ctx.check_cancelled)) as merger:
        merged = [_merge(plan, merger, change) for change in changes]
    return [file for file, _ in merged], [each for _, resolutions in merged for each in resolutions]


def _merge(plan: FlushPlan, merger: FileMerger, change: PathChange) -> tuple[FileWrite, list[AutoResolution]]:
    path = change.path
    ancestor = plan.find_ancestor(change.path)
    tree = plan.source.tree
    if change.old is None or change.new is None or LINK in {change.old.mode, change.new.mode}:
        raise MergeFailed(f"cannot merge {path}: one side deleted it or has a link there", _CHOOSE_HINT)
    if merger.is_declared_binary(path):
        raise MergeFailed(f"cannot merge {path}: git's attributes mark it as binary", _CHOOSE_HINT)
    base = tree.read_blob(ancestor.blob) if ancestor else b""
    if base is None:
        raise MergeFailed(f"cannot merge {path}: the common base version is not stored", _CHOOSE_HINT)
    merge = merger.merge(MergeOrder(path=path, base=base, ours=plan.target.read(path), theirs=tree.read(path)))
    if merge is None:
        raise MergeFailed(f"merging {path} takes too much time or memory", _CHOOSE_HINT)
    if merge.content is None:
        first = merge.conflicts[0]
        is_secret = _is_secret(plan, path) or is_secret_file(path, tree.read(path))
        reason = "both sides changed this secrets file" if is_secret else first.reason
        raise MergeFailed(f"{path}:{first.theirs_lines.start} cannot be merged: {reason}", _CHOOSE_HINT)
    mode = change.old.mode if ancestor and ancestor.mode == change.new.mode else None
    return FileWrite(path, merge.content, mode), list_auto_resolved(merge, path)
