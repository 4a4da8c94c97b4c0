"""Job handlers for work sessions."""

import re
from contextlib import suppress
from pathlib import Path

from msgspec.structs import asdict, replace

from cortex.base import times
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.context import JobContext
from cortex.code.merge.worktree.moved_symbols import MovedSymbols
from cortex.code.model import CodeSession, ConflictResolution
from cortex.code.sessions import committing, ending, following, jobs, opening, reports, results, sides, starting
from cortex.code.sessions.bases import skip_pulled_commits
from cortex.code.sessions.ending import DONE_NOTE
from cortex.code.sessions.local_files import warn_of_links
from cortex.code.sessions.passed_paths import find_passed_paths
from cortex.code.sessions.planning import MergePlan
from cortex.code.sessions.selection import is_copy_of_target
from cortex.code.sessions.submodules import find_changed_submodules
from cortex.code.sessions.tracking import list_untracked
from cortex.code.trees.model import name_some
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.access import find_target, use_workspace
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Invalid, NotFound
from cortex.git.model import PathChange, compare_files

_CONFLICT_MARKER = re.compile(r"^(<{7}|>{7})( |$)", re.MULTILINE)


def list_sessions(ctx: JobContext, job: jobs.ListSessions) -> results.SessionList:
    """List sessions. Only those whose commits were merged elsewhere are scanned."""
    record = find_target(ctx, job).record
    ending.finish_interrupted(ctx, record)
    with use_workspace(ctx, record) as workspace:
        sessions = session_rows.list_sessions(workspace.work_db, job.state, job.limit, job.offset)
        return results.SessionList(
            workspace=workspace.record.name,
            sessions=sessions,
            done=[session.name for session in sessions if ending.is_done(workspace, session)],
            total=session_rows.count_sessions(workspace.work_db, job.state),
        )


def show_session(ctx: JobContext, job: jobs.ShowSession) -> results.SessionDetails:
    ending.finish_interrupted(ctx, find_target(ctx, job).record)
    with opening.open_session(ctx, job) as (workspace, session):
        notes = warn_of_links(session) + [DONE_NOTE] * ending.is_done(workspace, session)
        return opening.describe_session(workspace, session, notes)


def show_status(ctx: JobContext, job: jobs.ShowSessionStatus) -> results.SessionChanges:
    """Show a session's changes. A worktree without a session is compared with its merge base with the main checkout."""
    place = find_target(ctx, job)
    ending.finish_interrupted(ctx, place.record)
    with use_workspace(ctx, place.record) as workspace:
        session = opening.choose_session(ctx, workspace, job.session, place.root)
        return workspace.retry(lambda: _describe_status(ctx, workspace, session, place.root, job.limit))


def diff_session(ctx: JobContext, job: jobs.DiffSession) -> results.SessionChanges:

    def describe() -> results.SessionChanges:
        trees = base, tree, _ = sides.open_sides(workspace, session)
        files = reports.describe_files(base, tree, _list_own_changes(workspace, trees), tree.locate(job.path or ""))
        return _make_changes(workspace, session, reports.add_patches(base, tree, files[: job.limit]), len(files))

    with opening.open_session(ctx, job) as (workspace, session):
        return workspace.retry(describe)


def extend_session(ctx: JobContext, job: jobs.ExtendSession) -> results.SessionDetails:
    with opening.open_session(ctx, job) as (workspace, session):
        session_guards.require_open(session)
        now = times.now()
        wanted = times.add_seconds(max(now, session.expires_at), seconds=job.ttl_seconds or session.ttl_seconds)
        expires_at = min(wanted, times.add_seconds(now, seconds=jobs.TTL_SECONDS_MAX))
        session_rows.update_session(workspace.work_db, session, expires_at=expires_at)
        return opening.describe_session(workspace, session, [])


def update_session(ctx: JobContext, job: jobs.UpdateSession) -> results.SessionDetails:
    with opening.open_session(ctx, job) as (workspace, session):
        session_guards.require_running(session)
        outcome = following.update_from_target(ctx, workspace, session)
        details = opening.describe_session(workspace, session, outcome.notes + warn_of_links(session))
        return replace(details, auto_resolved=outcome.auto_resolved, ok=outcome.is_complete)


def preview_merge(ctx: JobContext, job: jobs.PreviewMerge) -> results.SessionMerge:
    """Preview a merge. This also works for an expired session."""

    def describe() -> results.SessionMerge:
        plan = committing.make_plan(ctx, workspace, session, job)
        report = committing.preview_plan(ctx, workspace, plan, job, plan.trees.tree.locate(job.path or ""))
        files = reports.add_patches(plan.target, plan.result, report.files) if job.patch else report.files
        notes = report.notes + _describe_passed(workspace, plan)
        return replace(report, files=files, notes=notes, omitted=report.omitted + len(report.files) - len(files))

    with opening.open_session(ctx, job) as (workspace, session):
        return workspace.retry(describe)


def resolve_conflict(ctx: JobContext, job: jobs.ResolveConflict) -> results.SessionResolved:
    """Resolve a conflict. The decision is stored only after a plan has applied it successfully."""
    resolution = ConflictResolution(job.conflict, "", job.take, ctx.caller.actor, job.text)
    with opening.open_session(ctx, job) as (workspace, session):
        session_guards.require_running(session)
        plan = workspace.retry(lambda: committing.make_plan(ctx, workspace, session, job, resolution))
        conflict = next((one for one in plan.decisions.open + plan.decisions.resolved if one.id == job.conflict), None)
        if conflict is None:
            hint = "ids change when a side edits those lines: preview the merge again, with the same strategy"
            if in_file := [other.id for other in plan.decisions.open if other.path == job.conflict]:
                hint = f"pass the id of a conflict in that file: {name_some(in_file)}"
            raise NotFound(f"the merge of {session.name} has no conflict {job.conflict}", hint)
        if job.take not in conflict.choices:
            raise Invalid(f"this conflict cannot be resolved with {job.take}", f"take {' or '.join(conflict.choices)}")
        had_markers = any(_CONFLICT_MARKER.search(text or "") for text in (conflict.ours, conflict.theirs))
        if _CONFLICT_MARKER.search(job.text or "") and not had_markers:
            raise Invalid("the text has conflict markers", "pass the final lines, without markers")
        session_rows.save_resolution(workspace.work_db, session, replace(resolution, path=conflict.path))
        plan = plan._replace(session=session_rows.update_session(workspace.work_db, session, state="merging"))
        return results.SessionResolved(**asdict(reports.describe_plan(workspace, plan, job.limit)))


def _describe_passed(workspace: Workspace, plan: MergePlan) -> list[str]:
    """Name the changes that only commits deliver, whether the plan leaves them to git or has conflicts for them."""
    if any(plan.passed):
        own, aimed = (workspace.trees.open_commit(tree.head.commit) for tree in (plan.trees.tree, plan.target))
        return plan.passed.describe(
            plan.passed.submodules | {one.path for one in compare_files(aimed.files, own.files)}
        )
    blocked = {one.path for one in plan.decisions.open if one.kind in {"unreadable", "submodule", "untracked"}}
    with suppress(Conflict):  # a merge with commits would stop too
        if blocked and (names := sorted(blocked & find_passed_paths(workspace, plan.session, plan.trees).opaque)):
            return [f"A merge with commits has no conflict in {name_some(names)}. Pass `--commit` to preview it."]
    return []


def _describe_status(
    ctx: JobContext, workspace: Workspace, session: CodeSession | None, root: Path | None, limit: int
) -> results.SessionChanges:
    trees = base, tree, _ = sides.open_sides(workspace, session) if session else _open_worktree(workspace, root)
    files = reports.describe_files(base, tree, _list_own_changes(workspace, trees))
    moves = MovedSymbols(workspace, base, tree)
    shown = [reports.add_units(workspace, base, tree, file, moves) for file in files[:limit]]
    status = _make_changes(workspace, session, shown, len(files))
    if session and session.ended_at:
        return status
    collisions, notes = reports.find_collisions(ctx, workspace, trees)
    if session and (outside := [file.path for file in files if not session_guards.may_write(session, file.path)]):
        notes.append(f"These files are outside its write globs and will not be merged: {name_some(outside)}.")
    if session and (submodules := find_changed_submodules(trees)):
        notes.append(f"Submodules at another commit, which merge only as commits: {name_some(list(submodules))}.")
    if untracked := list_untracked(workspace, trees):
        notes.append(f"Removed from git but not from disk, which merges only as a commit: {name_some(untracked)}.")
    notes += warn_of_links(session) + [DONE_NOTE] * ending.is_done(workspace, session) if session else []
    notes += sides.describe_removal(workspace, session, tree) if session else []
    return replace(status, collisions=collisions[:limit], omitted=status.omitted + len(collisions[limit:]), notes=notes)


def _open_worktree(workspace: Workspace, root: Path | None) -> sides.SessionSides:
    tree = workspace.tree(start=root)
    main = workspace.tree()
    workspace.refresh(tree)
    workspace.refresh(main)
    return sides.SessionSides(
        skip_pulled_commits(workspace, workspace.merge_base(tree, main) or tree, tree), tree, None
    )


def _list_own_changes(workspace: Workspace, trees: sides.SessionSides) -> list[PathChange]:
    """Return a session's changes, without the secrets files that were only copied from the target."""
    changes = sides.list_changes(workspace, trees.base, trees.tree)
    return [one for one in changes if not (is_secret_file(one.path) and is_copy_of_target(trees, one.path))]


def _make_changes(
    workspace: Workspace, session: CodeSession | None, files: list[results.SessionFile], total: int
) -> results.SessionChanges:
    record = workspace.record
    return results.SessionChanges(
        workspace=record.name, project=record.project, session=session, files=files, omitted=total - len(files)
    )


HANDLERS = (
    starting.start_session,
    list_sessions,
    show_session,
    show_status,
    diff_session,
    extend_session,
    update_session,
    preview_merge,
    committing.merge_session,
    resolve_conflict,
    ending.abandon_session,
    ending.clean_sessions,
)
