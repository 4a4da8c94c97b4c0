"""Merging a session: planning, running the project's check on the result, and writing it atomically."""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal, NamedTuple

from msgspec.structs import replace

from cortex.base import times
from cortex.code.commands import runs, scratch
from cortex.code.context import JobContext
from cortex.code.journal import recovery
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.drafts import DraftTree
from cortex.code.model import CodeSession, ConflictResolution, SessionMergeRecord
from cortex.code.sessions import ending, flush_marks, folders, following, opening, planning, reports, sides
from cortex.code.sessions.commits.committer import Committer, is_committing, wants_commits
from cortex.code.sessions.copied_work import record_delivery
from cortex.code.sessions.dependencies import choose_check_files
from cortex.code.sessions.dropped_work import record_dropped_work
from cortex.code.sessions.jobs import MergeJob, MergeSession, PreviewMerge, ResolveConflict
from cortex.code.sessions.local_files import fill_scratch_folder
from cortex.code.sessions.planning import MergePlan
from cortex.code.sessions.results import MergeCheck, SessionCollision, SessionMerge
from cortex.code.sessions.tracking import track_ignored
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import ChangedMeanwhile
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.access import find_target
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FileWrite, WriteBatch, check_locks
from cortex.code.writing.files import write_files
from cortex.db.connect import Tx
from cortex.errors import LockConflict, SyncConflict, Unavailable, VersionConflict
from cortex.git.program import GitHead

# The maximum number of times to plan and check a merge while the two sides keep changing.
ATTEMPTS_MAX = 4


@dataclass
class _MergeRun:
    """The state of one merge job between its attempts. `checks` has the results by the revision that was checked."""

    job: MergeSession
    committer: Committer | None
    checks: dict[str, MergeCheck] = field(default_factory=dict)
    check_notes: list[str] = field(default_factory=list)

    @property
    def commits(self) -> Committer | None:
        return self.committer if self.committer and self.committer.is_active else None


class _Attempt(NamedTuple):
    """The outcome of one attempt. `pending` must happen without the workspace lock, before the next attempt."""

    plan: MergePlan
    report: SessionMerge
    pending: Literal["commits", "check"] | None = None


def merge_session(ctx: JobContext, job: MergeSession) -> SessionMerge:
    """Merge a session. No lock is held during hooks or a check, so the plan is then recomputed and must be the same."""
    record = find_target(ctx, job).record
    ending.finish_interrupted(ctx, record)
    run = _MergeRun(job, Committer(ctx, job) if wants_commits(ctx, job) else None)
    with ending.lock_commits(ctx, record) if run.committer else nullcontext():
        report = _run_attempts(ctx, run)
        notes = ending.release_folder(ctx, record, report.session) if report.session.ended_at else []
        ending.forget_ending(ctx, record, report.session)
    if run.commits and report.merged:
        notes += run.commits.finish()
    return replace(report, notes=report.notes + notes + run.check_notes)


def _run_attempts(ctx: JobContext, run: _MergeRun) -> SessionMerge:
    counts: Counter[str] = Counter()
    while True:
        with ExitStack() as scratch_folders:
            with opening.open_session(ctx, run.job) as (workspace, session):
                run.job = replace(run.job, session=session.name)
                plan, report, pending = _merge_if_ready(ctx, workspace, session, run)
                if pending is None:
                    return report
                if counts[pending] == ATTEMPTS_MAX:
                    what = "checks" if pending == "check" else "attempts to commit"
                    raise VersionConflict(f"the files changed during each of {ATTEMPTS_MAX} {what}", "merge again")
                counts[pending] += 1
                if run.commits and pending == "commits":
                    step = run.commits.create
                else:
                    step = _prepare_check(ctx, workspace, plan, run, scratch_folders)
            step()


def make_plan(
    ctx: JobContext,
    workspace: Workspace,
    session: CodeSession,
    job: PreviewMerge | ResolveConflict,
    *tried: ConflictResolution,
) -> MergePlan:
    session_guards.require_open(session)
    into = _open_into(ctx, workspace, job)
    return _plan_into(ctx, workspace, session, job, tried, into, with_commits=is_committing(ctx, job.commit))


def _open_into(ctx: JobContext, workspace: Workspace, job: MergeJob[Any]) -> Tree | None:
    return opening.open_named_target(ctx, workspace, job.into) if job.into else None


def _plan_into(
    ctx: JobContext,
    workspace: Workspace,
    session: CodeSession,
    job: MergeJob[Any],
    tried: Sequence[ConflictResolution],
    into: Tree | None,
    *,
    with_commits: bool = False,
) -> MergePlan:
    decisions = MergeDecisions(
        job.strategy, ctx.caller.actor, [*session_rows.list_resolutions(workspace.work_db, session), *tried]
    )
    return planning.plan_merge(ctx, workspace, session, into, decisions, with_commits=with_commits)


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
    return _add_warnings(replace(report, omitted=omitted, notes=report.notes + notes), plan, collisions[: job.limit])


def _add_warnings(report: SessionMerge, plan: MergePlan, collisions: list[SessionCollision]) -> SessionMerge:
    """Add the collisions, and list them as warnings together with the notes on the plan."""
    of_plan = [note for note in report.notes if note in plan.notes or note.startswith("Overwrites ")]
    return replace(report, collisions=collisions, warnings=[*(f"{one.message}." for one in collisions), *of_plan])


def _merge_if_ready(ctx: JobContext, workspace: Workspace, session: CodeSession, run: _MergeRun) -> _Attempt:
    """Try to merge, and start over if the target is edited between the plan and the write."""
    # Another merge may have been killed while this one waited for the lock.
    recovery.recover_write(workspace.folder, workspace.work_db)
    for _ in range(ATTEMPTS_MAX - 1):
        with suppress(VersionConflict, SyncConflict, ChangedMeanwhile):
            return _attempt_merge(ctx, workspace, session, run)
    return _attempt_merge(ctx, workspace, session, run)


def _attempt_merge(ctx: JobContext, workspace: Workspace, session: CodeSession, run: _MergeRun) -> _Attempt:
    job = run.job
    collisions: list[SessionCollision] = []
    notes: list[str] = []
    if not job.preview:  # search for collisions first, since that refreshes the trees that a plan reads
        session_guards.require_running(session_rows.read_again(workspace.work_db, session))
        trees = sides.open_sides(workspace, session, _open_into(ctx, workspace, job))
        collisions, notes = workspace.retry(lambda: reports.find_collisions(ctx, workspace, trees, only_target=True))
    plan = _plan_run(ctx, workspace, session, run)
    if job.preview:
        report = preview_plan(ctx, workspace, plan, job)
    else:
        report = reports.describe_plan(workspace, plan, job.limit)
        report = _add_warnings(replace(report, notes=report.notes + notes), plan, collisions[: job.limit])
    if report.ok and not job.preview:
        _check_owner(ctx, workspace, plan, job)
        if job.stop_at_warnings and report.warnings:
            return _Attempt(plan, replace(report, ok=False))
    attempt = _apply_gates(ctx, workspace, plan, run, report) if report.ok else _Attempt(plan, report)
    report = attempt.report
    if job.preview or attempt.pending == "commits" or report.commit_failure:
        return attempt
    if report.ok and not attempt.pending:
        report = _write_merge(ctx, workspace, plan, run, report)
    else:
        session_rows.update_session(workspace.work_db, session, state="merging")
    return attempt._replace(report=replace(report, session=session_rows.read_again(workspace.work_db, session)))


def _apply_gates(
    ctx: JobContext, workspace: Workspace, plan: MergePlan, run: _MergeRun, report: SessionMerge
) -> _Attempt:
    """Add the outcomes of git's hooks and of the check. Hooks come first, since they may change the files to check."""
    name = run.job.check_with
    if name:
        runs.get_command(workspace.work_db, ctx.caller, name)  # refuse an unknown check before any hook runs
    if run.commits:
        report = run.commits.describe(workspace, report)
        if run.commits.needs_commits and (name or not run.job.preview):
            return _Attempt(plan, report, "commits")
    if not (name and report.ok):
        return _Attempt(plan, report)
    check = run.checks.get(_name_checked_revision(plan, run))
    if check is None:
        return _Attempt(plan, report, "check")
    resolved = [replace(one, check="passed" if check.passed else "failed") for one in report.auto_resolved]
    return _Attempt(plan, replace(report, check=check, ok=check.passed, auto_resolved=resolved))


def _plan_run(ctx: JobContext, workspace: Workspace, session: CodeSession, run: _MergeRun) -> MergePlan:
    job = run.job
    committer = run.committer
    session_guards.require_open(session)
    plan_into = partial(_plan_into, ctx, workspace, session, job, ())
    make = partial(committer.make_plan, workspace, session, plan_into=plan_into) if committer else plan_into
    plan = workspace.retry(lambda: make(_open_into(ctx, workspace, job)))
    _check_expected_revisions(plan, job)
    if run.commits and not plan.decisions.open:
        plan = run.commits.draft(workspace, plan)
    return plan


def _name_checked_revision(plan: MergePlan, run: _MergeRun) -> str:
    return run.commits.read_revision() if run.commits else plan.result.revision


def _write_merge(
    ctx: JobContext, workspace: Workspace, plan: MergePlan, run: _MergeRun, report: SessionMerge
) -> SessionMerge:
    ctx.check_cancelled()
    batch = _make_batch(ctx, plan, run.job)._replace(record=partial(_record_merge, ctx, workspace, plan, run))
    if run.commits is None:
        write_files(workspace, plan.target, batch)
        report = _track_ignored(workspace, plan, report)
    else:
        if not run.job.branch:
            passed = [FileWrite(change.path, None) for change in run.commits.list_passed()]
            check_locks(workspace, plan.target, batch._replace(files=passed))
        with run.commits.move_branch(workspace, plan):
            if run.job.branch:
                with transaction(workspace.work_db) as tx:
                    batch.record(tx)
            else:
                write_files(
                    workspace, plan.target, batch._replace(updates_index=run.commits.tip != plan.target.head.commit)
                )
        report = run.commits.describe_outcome(plan, report)
    target = sides.name_target(workspace, plan.target)
    notes = [] if run.job.branch else following.update_following_folders(ctx, workspace, target)
    return replace(report, merged=True, notes=report.notes + notes)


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
        opening.require_session_owner(workspace.work_db, ctx.caller, plan.session, "leave some of its changes out")
    if sides.name_target(workspace, plan.target) != plan.session.target and not job.keep_open:
        opening.require_session_owner(workspace.work_db, ctx.caller, plan.session, "end it in another target")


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
    writes = planning.list_writes(plan.result, plan.changes)
    author = ctx.caller.actor if tokens else plan.session.agent
    return WriteBatch(writes, author, "merge", plan.target_revision, tokens, source=plan.trees.tree)


def _record_merge(ctx: JobContext, workspace: Workspace, plan: MergePlan, run: _MergeRun, tx: Tx) -> None:
    """Record the merge. This runs in the transaction that commits the files."""
    job = run.job
    session = plan.session
    tree = plan.trees.tree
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
        tracks_dropped_work=True,
    )
    is_own_target = sides.name_target(workspace, plan.target) == session.target
    may_continue = is_own_target and (job.keep_open or session.kind == "adopted")
    if may_continue and session.folder:
        record_dropped_work(workspace, session, plan.trees.base, plan.offered, _list_kept_out(workspace, plan, run))
    offered = DraftTree(plan.offered)
    if run.commits:
        merged_commit = tree.head.commit if session.folder and run.commits.is_complete else None
        offered.take_files(workspace.trees.open_commit(tree.head.commit), plan.passed.large | plan.passed.driven)
        branch = job.branch or plan.target.head.branch
        record = replace(record, commit=run.commits.tip, branch=branch, merged_commit=merged_commit)
        # A later merge then starts after the commits that this one has brought.
        offered.head = GitHead(None, merged_commit or offered.head.commit)
        if merged_commit and may_continue:
            record_delivery(workspace, session, plan.trees.base, offered, run.commits.copied)
    if job.branch:
        record = replace(record, target=job.branch, revision_after=plan.target_revision)
    session_rows.insert_merge(tx, session, record)
    if not job.keep_open:
        if run.commits:
            ending.remember_ending(workspace, session)
        ending.end_session(workspace, session, plan.trees, "merged")
        return
    session_rows.clear_merge_state(tx, session)
    flush_marks.clear_marks(workspace, session, plan.trees)
    session_rows.update_session(tx, session, state="active")
    # After a merge into another tree, the session's own target still lacks the work.
    if is_own_target:
        sides.save_snapshot(workspace, session, "base", offered)
        session_rows.update_session(tx, session, target_branch=plan.target.head.branch)


def _list_kept_out(workspace: Workspace, plan: MergePlan, run: _MergeRun) -> set[str]:
    """Return the files whose uncommitted work in the base must stay out of later commits."""
    choices = {decision.path: decision.choice for decision in plan.decisions.applied}
    kept = {path for path, choice in choices.items() if choice == "ours"}
    # After a merge without commits, the base has the session's own work too.
    if run.commits and all(merge.commit for merge in session_rows.list_merges(workspace.work_db, plan.session)):
        kept.update(run.commits.copied.keys() - choices.keys())
    return kept


def _prepare_check(
    ctx: JobContext, workspace: Workspace, plan: MergePlan, merge: _MergeRun, scratch_folders: ExitStack
) -> Callable[[], None]:
    """Export the merge result to a temporary folder, and return a function that runs the check command there."""
    name = str(merge.job.check_with)
    revision = _name_checked_revision(plan, merge)
    command = runs.get_command(workspace.work_db, ctx.caller, name)
    record = workspace.record
    folder = scratch_folders.enter_context(scratch.make_scratch_folder())
    if merge.commits:
        left_out = merge.commits.export_tip(plan, folder)
    else:
        left_out = scratch.export_files(folder, plan.result.files, plan.result.read)
    sources, merge.check_notes = choose_check_files(folder, workspace, plan.target, plan.trees.tree, command)
    originals = [tree.root for tree in (plan.target, plan.trees.tree) if tree.root]
    place = runs.RunPlace(folder, plan.session.name, revision, left_out, originals, merge.check_notes)

    def run_check() -> None:
        notes = [note for local in sources for note in fill_scratch_folder(local, folder)]
        notes += [
            f"If a package is missing, install it in {local.source}, whose {name_some(local.environments)} was used."
            for local in sources
            if local.environments
        ]
        run = runs.run_command(ctx, record, command, place, folders.list_variables(plan.session))
        ending_notes = [] if run.ok else [f"Outcome of the run: {run.outcome}.", *notes]
        output = "\n".join([run.output.rstrip(), *ending_notes])
        merge.checks[revision] = MergeCheck(command=name, passed=run.ok, output=output)

    return run_check
