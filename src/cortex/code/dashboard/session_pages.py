"""Pages for work sessions and locks, a session's changes, and merging with conflict resolution."""

from typing import cast

from starlette.responses import Response

from cortex.code.dashboard.visit import WorkspaceVisit, split_change
from cortex.code.locks.jobs import ListLocks, ReleaseLock
from cortex.code.merge.worktree.model import TreeConflict
from cortex.code.model import CodeSession, MergeStrategy, ResolutionChoice
from cortex.code.sessions import jobs
from cortex.code.sessions.results import SessionChanges, SessionMerge
from cortex.errors import Conflict, CortexError, Invalid, NotFound
from cortex.server.dashboard.invisible import reveal_invisible
from cortex.server.problems import get_http_status

_SESSIONS_PER_PAGE = 6
_ITEMS_PER_SESSION = 8
_FILES_SHOWN = 100


async def show_sessions(visit: WorkspaceVisit) -> Response:
    offset = visit.read_number("offset") or 0
    with_ended = visit.read_text("state") == "all"
    listing = await visit.run_job(
        jobs.ListSessions(state="all" if with_ended else "open", offset=offset, limit=_SESSIONS_PER_PAGE)
    )
    return visit.render(
        "sessions",
        total=listing.total,
        columns=[(session, *await _read_status(visit, session)) for session in listing.sessions],
        with_ended=with_ended,
        next_offset=offset + _SESSIONS_PER_PAGE,
        locks=(await visit.run_job(ListLocks())).locks,
    )


async def show_session(visit: WorkspaceVisit) -> Response:
    name = visit.read_text("session")
    details = await visit.run_job(jobs.ShowSession(session=name))
    status, fault = await _read_status(visit, details.session, _FILES_SHOWN)
    changes = None if fault else await visit.run_job(jobs.DiffSession(session=name, limit=_FILES_SHOWN))
    return visit.render("session", details=details, status=status, changes=changes, fault=fault)


async def extend_session(visit: WorkspaceVisit) -> Response:
    details = await visit.run_job(jobs.ExtendSession(session=visit.read_text("session")))
    return visit.redirect("session", session=details.session.name)


async def abandon_session(visit: WorkspaceVisit) -> Response:
    details = await visit.run_job(jobs.AbandonSession(session=visit.read_text("session")))
    return visit.redirect("session", session=details.session.name)


async def preview_merge(visit: WorkspaceVisit, fault: CortexError | None = None) -> Response:
    """Show what a merge would do now. `fault` is the error from the form that was just submitted."""
    job = jobs.PreviewMerge(
        session=visit.read_text("session"), strategy=_read_strategy(visit), patch=True, limit=_FILES_SHOWN, commit=False
    )
    return _render_merge(visit, await visit.run_job(job), fault)


async def merge_session(visit: WorkspaceVisit) -> Response:
    """Merge, unless the target or the result has changed since the preview."""
    job = jobs.MergeSession(
        session=visit.read_text("session"),
        strategy=_read_strategy(visit),
        expected_revision=visit.read_text("revision"),
        expected_result=visit.read_text("result"),
        commit=False,  # the page shows and confirms only changes to files
    )
    try:
        merge = await visit.run_job(job)
    except Conflict as error:
        return await preview_merge(visit, error)
    return _render_merge(visit, merge, None if merge.ok else Conflict("nothing was merged"))


async def resolve_conflict(visit: WorkspaceVisit) -> Response:
    form = visit.request.form
    name = visit.read_text("session")
    take = cast("ResolutionChoice", form.get("take", ""))  # validated by the operation
    # Browsers send CRLF. The merge converts the text to the file's own line endings.
    text = form.get("text", "").replace("\r\n", "\n") if take == "text" else None
    conflict = visit.read_text("conflict")
    strategy = _read_strategy(visit)
    try:
        await visit.run_job(
            jobs.ResolveConflict(session=name, strategy=strategy, conflict=conflict, take=take, text=text, commit=False)
        )
    except (Conflict, Invalid, NotFound) as error:
        return await preview_merge(visit, error)
    return visit.redirect("merge", session=name, strategy=strategy)


async def release_lock(visit: WorkspaceVisit) -> Response:
    await visit.run_job(ReleaseLock(token=visit.read_number("token"), force=True))
    return visit.redirect("sessions")


def _read_strategy(visit: WorkspaceVisit) -> MergeStrategy:
    return cast("MergeStrategy", visit.read_text("strategy") or "auto")  # validated by the operation


async def _read_status(
    visit: WorkspaceVisit, session: CodeSession, limit: int = _ITEMS_PER_SESSION
) -> tuple[SessionChanges | None, CortexError | None]:
    """Return a work session's changes or the error, so that one broken session does not hide the others."""
    try:
        return await visit.run_job(jobs.ShowSessionStatus(session=session.name, limit=limit)), None
    except CortexError as error:
        return None, error


def _render_merge(visit: WorkspaceVisit, merge: SessionMerge, fault: CortexError | None) -> Response:
    drafts = {conflict.id: _choose_draft(conflict) for conflict in (*merge.conflicts, *merge.resolved)}
    return visit.render(
        "merge",
        get_http_status(fault) if fault else 200,
        merge=merge,
        drafts=drafts,
        split_change=split_change,
        fault=fault,
    )


def _choose_draft(conflict: TreeConflict) -> str:
    """Return the editor's initial text. Return "" if the page cannot show it exactly, since saving would alter it."""
    text = conflict.proposal or conflict.theirs or conflict.ours or ""
    return "" if conflict.abridged or reveal_invisible(text) != text else text
