"""Job handlers for flushes and workspace commands."""

import os
from contextlib import ExitStack
from pathlib import Path

from msgspec.structs import replace

from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.code.commands import runs
from cortex.code.commands.model import CommandRun, CommandRuns, WorkspaceCommand, WorkspaceCommands
from cortex.code.commands.runs import RunPlace
from cortex.code.commands.scratch import export_files, make_scratch_folder
from cortex.code.context import JobContext
from cortex.code.flush import jobs
from cortex.code.flush.destinations import FlushOrder
from cortex.code.flush.model import FlushReport
from cortex.code.flush.plans import FlushPlan, open_plan
from cortex.code.flush.resolving import resolve_flush
from cortex.code.sessions.dependencies import choose_check_files, require_own_packages
from cortex.code.sessions.local_files import fill_scratch_folder
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.access import JobTarget, find_target, open_workspace, use_workspace
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Forbidden, NotFound, SyncConflict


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


HANDLERS = (preview_flush, run_flush, resolve_flush, set_command, unset_command, list_commands, run_command, list_runs)
