"""Records an episode when a work session ends."""

from typing import Any, cast

from msgspec.structs import replace

from cortex.code.jobs import Job
from cortex.code.ops.running import run_job
from cortex.code.sessions.jobs import AbandonSession, MergeSession, ShowSessionStatus
from cortex.code.sessions.results import SessionDetails, SessionMerge
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.sessions.episodes.model import EPISODE_UNITS_MAX
from cortex.sessions.ops.episodes.messages import RecordEpisode
from cortex.sessions.ops.episodes.operations import store_episode
from cortex.settings.connections import find_connection


async def end_with_episode(ctx: Context, job: MergeSession | AbandonSession) -> SessionMerge | SessionDetails:
    """Run the job. If it ends a work session that has a purpose or lessons, record an episode about it."""
    result: SessionMerge | SessionDetails = await run_job(ctx, cast("Job[Any]", job))
    session = result.session
    if not (session.ended_at and (session.purpose.strip() or job.lessons)):
        return result
    try:
        status = await run_job(ctx, ShowSessionStatus(workspace=result.workspace, session=session.name))
        episode = RecordEpisode(
            task=session.purpose.strip() or f"Session {session.name}",
            outcome="success" if session.state == "merged" else "failure",
            lessons=job.lessons,
            at=[unit.address for file in status.files for unit in file.units][:EPISODE_UNITS_MAX],
            project=status.project,
        )
        episode.check()
        is_tested = isinstance(result, SessionMerge) and result.check is not None and result.check.passed
        if ctx.caller.grant.is_owner and find_connection(ctx.settings, status.project):
            ctx = await ctx.private.open(ctx)  # The local database would hide it.
        await store_episode(ctx, episode, "tested" if is_tested else "assumed")
    except CortexError as error:  # The session has already ended, so report the error as a note.
        return replace(result, notes=[*result.notes, f"No episode was recorded: {error.message}."])
    return result
