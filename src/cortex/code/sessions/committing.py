"""Merging a session: planning, running the project's check on the result, and writing it atomically."""

from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

from msgspec.structs import replace

from cortex.base import times
from cortex.code.commands import runs, scratch
from cortex.code.context import JobContext
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.model import CodeSession, ConflictResolution, SessionMergeRecord
from cortex.code.sessions import ending, flush_marks, following, opening, owners, planning, reports, scripts, sides
from cortex.code.sessions.jobs import MergeJob, MergeSession
from cortex.code.sessions.local_files import fill_scratch_folder, find_local_files
from cortex.code.sessions.planning import MergePlan
from cortex.code.sessions.results import MergeCheck, SessionCollision, SessionMerge
from cortex.code.sessions.tracking import track_ignored
from cortex.code.trees.disk_tree import ChangedMeanwhile, DiskTree
from cortex.code.trees.model import name_some
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import WriteBatch
from cortex.code.writing.fencing import check_locks
from cortex.code.writing.files import write_files
from cortex.db.connect import Tx
from cortex.errors import LockConflict, SyncConflict, Unavailable, VersionConflict

# The maximum number of times to plan and check a merge while the two sides keep changing.
ATTEMPTS_MAX = 4


def merge_session(ctx: JobContext, job: MergeSession) -> SessionMerge:
    """Merge a session. No lock is held during a check, so the plan is then recomputed and must be unchanged."""
    checks: dict[str, MergeCheck] = {}
    while True:
        with ExitStack() as scratch_folders:
            with opening.open_session(ctx, job) as (workspace, session):
                job, record = replace(job, session=session.name), workspace.record
                plan, report = _merge_if_ready(ctx, workspace, session, job, checks)
                if not report.ok or report.check or job.check_with is None:
                    break
                if len(checks) == ATTEMPTS_MAX:
                    raise VersionConflict(f"the files changed during each of {len(checks)} checks", "merge again")
                run_check = _prepare_check(ctx, workspace, plan, job.check_with, scratch_folders)
            checks[plan.result.revision] = run_check()
    if report.session.ended_at:
        return replace(report, notes=report.notes + ending.release_folder(ctx, record, report.session))
    return report


def make_plan(
    ctx: JobContext, workspace: Workspace, session: CodeSession, job: MergeJob[Any], *tried: ConflictResolution
) -> MergePlan:
    session_guards.require_open(session)
    into = opening.open_named_target(ctx, workspace, job.into) if job.into else None
    decisions = MergeDecisions(
        job.strategy, ctx.caller.actor, [*session_rows.list_resolutions(workspace.work_db, session), *tried]
    )
    return planning.plan_merge(ctx, workspace, session, into, decisions)


def preview_plan(
    ctx: JobContext, workspace: Workspace, plan: MergePlan, job: MergeJob[Any], top: str = ""
) -> SessionMerge:
    report = reports.describe_plan(workspace, plan, job.limit, top)
    try:
        check_locks(workspace, plan.target, _make_batch(ctx, plan, job))
    except LockConflict as error:
        report = replace(report, ok=False, notes=[*report.notes, f"{error}."])
    collisions, notes = reports.find_collisions(ctx, workspace, plan.trees)
    omitted = report.omitted + len(collisions[job.limit :])
    return replace(report, collisions=collisions[: job.limit], omitted=omitted, notes=report.notes + notes)


def _merge_if_ready(
    ctx: JobContext, workspace: Workspace, session: CodeSession, job: MergeSession, checks: dict[str, MergeCheck]
) -> tuple[MergePlan, SessionMerge]:
    """Try to merge, and start over if the target is edited between the plan and the write."""
    for _ in range(ATTEMPTS_MAX - 1):
        with suppress(VersionConflict, SyncConflict, ChangedMeanwhile):
            return _attempt_merge(ctx, workspace, session, job, checks)
    return _attempt_merge(ctx, workspace, session, job, checks)


def _attempt_merge(
    ctx: JobContext, workspace: Workspace, session: CodeSession, job: MergeSession, checks: dict[str, MergeCheck]
) -> tuple[MergePlan, SessionMerge]:
    collisions: list[SessionCollision] = []
    notes: list[str] = []
    if not job.preview:  # search for collisions first, since that refreshes the trees that a plan reads
        session_guards.require_running(session_rows.read_again(workspace.work_db, session))
        into = opening.open_named_target(ctx, workspace, job.into) if job.into else None
        trees = sides.open_sides(workspace, session, into)
        collisions, notes = workspace.retry(lambda: reports.find_collisions(ctx, workspace, trees, only_target=True))
    plan = workspace.retry(lambda: make_plan(ctx, workspace, session, job))
    _check_expected_revisions(plan, job)
    report = (
        preview_plan(ctx, workspace, plan, job) if job.preview else reports.describe_plan(workspace, plan, job.limit)
    )
    if check := checks.get(plan.result.revision):
        report = replace(report, check=check, ok=report.ok and check.passed)
    if job.preview:
        return plan, report
    is_ready = report.ok and (check is not None or job.check_with is None)
    if report.ok:
        _check_owner(ctx, workspace, plan, job)
    if is_ready:
        batch = _make_batch(ctx, plan, job)._replace(record=partial(_record_merge, ctx, workspace, plan, job))
        write_files(workspace, plan.target, batch)
        report = _track_ignored(workspace, plan, report)
        notes += following.update_following_folders(ctx, workspace, sides.name_target(workspace, plan.target))
    else:
        session_rows.update_session(workspace.work_db, session, state="merging")
    return plan, replace(
        report,
        merged=is_ready,
        session=session_rows.read_again(workspace.work_db, session),
        collisions=collisions[: job.limit],
        notes=report.notes + notes,
    )


def _track_ignored(workspace: Workspace, plan: MergePlan, report: SessionMerge) -> SessionMerge:
    try:
        added = track_ignored(workspace, plan.target, plan.added_to_git)
    except Unavailable as error:  # the merge is already committed, so still return its report
        return replace(report, ok=False, notes=[*report.notes, f"Incomplete: {error}."])
    note = f"Staged, since git would ignore them otherwise: {name_some(added)}."
    return replace(report, notes=[*report.notes, note]) if added else report


def _check_owner(ctx: JobContext, workspace: Workspace, plan: MergePlan, job: MergeSession) -> None:
    """Require the session's owner if the merge keeps work out of its target. Other merges need only write access."""
    if any(decision.choice in {"ours", "base"} for decision in plan.decisions.applied):
        owners.require_session_owner(workspace.work_db, ctx.caller, plan.session, "leave some of its changes out")
    if sides.name_target(workspace, plan.target) != plan.session.target and not job.keep_open:
        owners.require_session_owner(workspace.work_db, ctx.caller, plan.session, "end it in another target")


def _check_expected_revisions(plan: MergePlan, job: MergeSession) -> None:
    if job.expected_revision not in {None, plan.target_revision}:
        message = f"{plan.target.name} is at revision {plan.target_revision}, not {job.expected_revision}"
        raise VersionConflict(message, "preview the merge again")
    if job.expected_result not in {None, plan.result.revision}:
        message = f"the merge of {plan.session.name} no longer gives the result that was previewed"
        raise VersionConflict(message, "preview the merge again")


def _make_batch(ctx: JobContext, plan: MergePlan, job: MergeJob[Any]) -> WriteBatch:
    """Create the write batch. The author is the session's agent, unless the caller passes its own lock tokens."""
    tokens = job.lock_tokens if isinstance(job, MergeSession) else []
    writes, author = planning.list_writes(plan.result, plan.changes), ctx.caller.actor if tokens else plan.session.agent
    return WriteBatch(writes, author, "merge", plan.target_revision, tokens, source=plan.trees.tree)


def _record_merge(ctx: JobContext, workspace: Workspace, plan: MergePlan, job: MergeSession, tx: Tx) -> None:
    """Record the merge. This runs in the transaction that commits the files."""
    session, tree = plan.session, plan.trees.tree
    if session.kind == "virtual" and sides.get_stored_tree(workspace, session.name).revision != tree.revision:
        raise VersionConflict(f"{session.name} was written to during its merge", "merge again")
    record = SessionMergeRecord(
        at=times.now(),
        author=ctx.caller.actor,
        strategy=job.strategy,
        target=str(plan.target.root or plan.target.name),
        revision_before=plan.target_revision,
        revision_after=plan.result.revision,
        files=len(plan.changes),
        checked_by=job.check_with,
        decisions=[replace(resolution, text=None) for resolution in plan.decisions.applied],
        overwritten=plan.overwritten,
    )
    session_rows.insert_merge(tx, session, record)
    if not job.keep_open:
        ending.end_session(workspace, session, plan.trees, "merged")
        return
    session_rows.clear_merge_state(tx, session)
    flush_marks.clear_marks(workspace, session, plan.trees)
    session_rows.update_session(tx, session, state="active")
    # After a merge into another tree, the session's own target still lacks the work.
    if sides.name_target(workspace, plan.target) == session.target:
        sides.save_snapshot(workspace, session, "base", plan.offered)
        session_rows.update_session(tx, session, target_branch=plan.target.head.branch)


def _prepare_check(
    ctx: JobContext, workspace: Workspace, plan: MergePlan, name: str, scratch_folders: ExitStack
) -> Callable[[], MergeCheck]:
    """Export the merge result to a temporary folder, and return a function that runs the check command there."""
    command, record = runs.get_command(workspace.work_db, ctx.caller, name), workspace.record
    folder = scratch_folders.enter_context(scratch.make_scratch_folder())
    left_out = scratch.export_files(folder, plan.result.files, plan.result.read)
    git = plan.target.git if isinstance(plan.target, DiskTree) else None
    local = find_local_files(git) if git else None
    originals = [tree.root for tree in (plan.target, plan.trees.tree) if tree.root]
    place = runs.RunPlace(folder, plan.session.name, plan.result.revision, left_out, originals)

    def run_check() -> MergeCheck:
        notes = fill_scratch_folder(local, folder) if local else []
        run = runs.run_command(ctx, record, command, place, scripts.list_variables(plan.session))
        ending_notes = [] if run.ok else [f"Outcome of the run: {run.outcome}.", *notes]
        return MergeCheck(command=name, passed=run.ok, output="\n".join([run.output.rstrip(), *ending_notes]))

    return run_check
