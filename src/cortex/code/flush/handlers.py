"""Job handlers for flushes and workspace commands."""

import os
import posixpath
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from msgspec.structs import replace

from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.commands import runs
from cortex.code.commands.model import CommandRun, CommandRuns, WorkspaceCommand, WorkspaceCommands
from cortex.code.commands.runs import RunPlace
from cortex.code.commands.scratch import export_files, make_scratch_folder
from cortex.code.context import JobContext
from cortex.code.flush import jobs
from cortex.code.flush.destinations import FlushOrder
from cortex.code.flush.jobs import ResolveFlush
from cortex.code.flush.model import FlushReport, ResolvedFlush
from cortex.code.flush.plans import FlushPlan, open_plan
from cortex.code.merge.resolution import list_auto_resolved
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.merge_orders import MergeOrder
from cortex.code.sessions.dependencies import choose_check_files, require_own_packages
from cortex.code.sessions.flush_marks import FlushMark, MergedLines, ResolvedEntry
from cortex.code.sessions.local_files import fill_scratch_folder
from cortex.code.sessions.merged_lines import join_spans, locate_merged_lines
from cortex.code.storage import transaction
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.access import JobTarget, find_target, open_workspace, use_workspace
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FileWrite, WriteBatch
from cortex.code.writing.files import write_files
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, MergeFailed, NotFound, SyncConflict, TooLarge
from cortex.git.blobs import hash_blob
from cortex.git.model import LINK, FileEntry, PathChange
from cortex.git.paths import is_at_or_below

_CHOOSE_HINT = "choose `tree` (edit the file there first if needed) or `target` for this file"


# Resolving flush conflicts. The chosen version is written to the tree, and the target's version is marked as seen.


def _resolve_flush(ctx: JobContext, job: ResolveFlush) -> ResolvedFlush:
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


def preview_flush(ctx: JobContext, job: jobs.PreviewFlush) -> FlushReport:
    with open_plan(ctx, find_target(ctx, job), job) as plan:
        return _preview(plan, plan.make_order(ctx.caller.actor, job))


def run_flush(ctx: JobContext, job: jobs.RunFlush) -> FlushReport:
    place = find_target(ctx, job)
    checks = _run_checks(ctx, place, job) if job.checks else []
    with open_plan(ctx, place, job) as plan:
        if job.dry_run or not all(check.ok for check in checks):
            return _add_checks(plan, _preview(plan, plan.make_order(ctx.caller.actor, job)), checks)
        order = _approve(ctx, plan, job)
        if checks and checks[0].revision != _build_result(plan).revision:
            raise SyncConflict("the tree or the target changed during the checks; nothing was written", "try again")
        report = _add_checks(plan, plan.make_report(order), checks)
        ctx.check_cancelled()
        commit = plan.target.write(order._replace(message=job.message or f"Flush {plan.source.name}"))
        return replace(report, flushed=True, commit=commit, snapshot=plan.target.snapshot)


def set_command(ctx: JobContext, job: jobs.SetCommand) -> WorkspaceCommands:
    _require_admin(ctx)
    search_path = job.search_path or os.defpath
    with open_workspace(ctx, job) as workspace:
        command = WorkspaceCommand(job.name, job.command, job.timeout_seconds, job.allow_remote, search_path)
        runs.save_command(workspace.work_db, command)
        return WorkspaceCommands(runs.list_commands(workspace.work_db))


def unset_command(ctx: JobContext, job: jobs.UnsetCommand) -> WorkspaceCommands:
    _require_admin(ctx)
    with open_workspace(ctx, job) as workspace:
        runs.delete_command(workspace.work_db, job.name)
        return WorkspaceCommands(runs.list_commands(workspace.work_db))


def list_commands(ctx: JobContext, job: jobs.ListCommands) -> WorkspaceCommands:
    """List the commands, with secrets masked for callers who may not read secrets files."""
    with open_workspace(ctx, job) as workspace:
        stored = runs.list_commands(workspace.work_db)
    if not ctx.caller.may_read_secrets:
        stored = [replace(one, command=redact(one.command, credentials.find(one.command))) for one in stored]
    return WorkspaceCommands(stored)


def run_command(ctx: JobContext, job: jobs.RunCommand) -> CommandRun:
    place = find_target(ctx, job)
    with ExitStack() as stack:
        with use_workspace(ctx, place.record) as workspace:
            command = runs.get_command(workspace.work_db, ctx.caller, job.name)
            tree = workspace.tree(place.tree_name, place.root)
            workspace.retry(lambda: workspace.refresh(tree, ctx.progress))
            if tree is not workspace.tree():
                workspace.retry(lambda: workspace.refresh(workspace.tree(), ctx.progress))
            require_own_packages(workspace.tree(), tree, command)
            folder = tree.root or stack.enter_context(make_scratch_folder())
            left_out = []
            notes = []
            if tree.root is None:
                left_out = export_files(folder, tree.files, tree.read)
                notes = _add_local_files(workspace, folder, tree, command)
            run_place = RunPlace(folder, place.tree_name or tree.name, tree.revision, left_out, notes=notes)
        return runs.run_command(ctx, place.record, command, run_place)


def list_runs(ctx: JobContext, job: jobs.ListCommandRuns) -> CommandRuns:
    with open_workspace(ctx, job) as workspace:
        stored_runs = runs.list_runs(workspace.work_db)
    matches = [run for run in stored_runs if job.name in {None, run.name} and job.id in {None, run.id}]
    if job.id and not matches:
        raise NotFound(f"there is no run {job.id}", f"the last {runs.KEPT_RUNS_MAX} are kept")
    return CommandRuns(matches[: job.limit])


def _require_admin(ctx: JobContext) -> None:
    if not ctx.caller.may_register:
        raise Forbidden(
            "only an admin may change workspace commands", "use an admin key that is not limited to projects"
        )


def _preview(plan: FlushPlan, order: FlushOrder) -> FlushReport:
    try:
        plan.target.check(order)
    except (Conflict, Forbidden) as refusal:
        return replace(plan.make_report(order), blocked=str(refusal))
    return plan.make_report(order)


def _add_checks(plan: FlushPlan, report: FlushReport, checks: list[CommandRun]) -> FlushReport:
    """Add the runs to a report. They apply to the merged lines only if the result has not changed since."""
    resolved = report.auto_resolved
    if resolved and checks and checks[0].revision == _build_result(plan).revision:
        outcome = "passed" if all(check.ok for check in checks) else "failed"
        resolved = [replace(one, check=outcome) for one in resolved]
    return replace(report, checks=checks, auto_resolved=resolved)


def _approve(ctx: JobContext, plan: FlushPlan, job: jobs.RunFlush) -> FlushOrder:
    """Return the `FlushOrder` for a plan. Raises if the plan has conflicts, is outdated or is blocked."""
    if plan.conflicts:
        names = name_some([conflict.path for conflict in plan.conflicts])
        raise SyncConflict(
            f"{plan.target.name} has changed at {names}; nothing was written",
            "`cortex flush preview` shows the conflicts, and `cortex flush resolve` resolves them",
        )
    if job.expected_plan not in {None, plan.digest}:
        raise SyncConflict("the plan has changed since the preview; nothing was written", "preview it again")
    order = plan.make_order(ctx.caller.actor, job)
    plan.target.check(order)
    return order


def _run_checks(ctx: JobContext, place: JobTarget, job: jobs.RunFlush) -> list[CommandRun]:
    """Run the check commands in order on a temporary copy of the flush result. Stop at the first failure."""
    checks = []
    with make_scratch_folder() as folder:
        with open_plan(ctx, place, job) as plan:
            chosen = [runs.get_command(plan.workspace.work_db, ctx.caller, name) for name in job.checks]
            _approve(ctx, plan, job)
            run_place = _export_result(plan, folder, chosen)
        for command in chosen:
            checks.append(runs.run_command(ctx, place.record, command, run_place))
            if not checks[-1].ok:
                break
    return checks


def _build_result(plan: FlushPlan) -> Tree:
    result = Tree("", "", "virtual", plan.workspace.trees.read_blob)
    result.copy_files(plan.target.tree)
    result.apply(plan.changes)
    return result


def _export_result(plan: FlushPlan, folder: Path, commands: list[WorkspaceCommand]) -> RunPlace:
    result = _build_result(plan)
    changed = {change.path for change in plan.changes}

    def read(path: str) -> bytes:
        return (plan.source.content if path in changed else plan.target.tree).read(path)

    originals = [tree.root for tree in (plan.target.tree, plan.source.tree) if tree.root]
    left_out = export_files(folder, result.files, read)
    # The commands share the folder, so one may install packages for the next.
    combined = replace(commands[0], command=" && ".join(command.command for command in commands))
    notes = _add_local_files(plan.workspace, folder, plan.source.tree, combined)
    return RunPlace(folder, plan.source.name, result.revision, left_out, originals, notes)


def _add_local_files(workspace: Workspace, folder: Path, source: Tree, command: WorkspaceCommand) -> list[str]:
    sources, notes = choose_check_files(folder, workspace, workspace.tree(), source, command)
    for local in sources:
        fill_scratch_folder(local, folder)
    return notes


HANDLERS = (preview_flush, run_flush, _resolve_flush, set_command, unset_command, list_commands, run_command, list_runs)
