"""Keeps the conversations of the agent sessions that a project had before its hooks did."""

import asyncio
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from msgspec import Struct, structs

from cortex.app import open_private_app
from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress, ignore_progress
from cortex.client.opening import open_routed_app
from cortex.errors import CortexError, Unavailable
from cortex.integrations import clients
from cortex.memory.projects.project_location import locate_project
from cortex.ops.context import Context
from cortex.sessions import keeping
from cortex.sessions.activity.keeping import is_recording
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.kept import turns
from cortex.sessions.learning.transcripts.finding import TranscriptFile, TranscriptSearch, describe_failure
from cortex.sessions.opening import MESSAGES, open_session
from cortex.sessions.ops.kept_turns import embed_turns
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.lines import READ_ERRORS
from cortex.sessions.withdrawn import load_withdrawn
from cortex.settings import Settings, off_switch
from cortex.settings.project_detection import find_user_home

# The newest turns are embedded for this long. Each later save of a session embeds some more.
EMBED_SECONDS = 120


class PastSessions(Struct):
    """A project's transcripts, oldest first, and what could not be searched."""

    files: list[TranscriptFile]
    problems: list[str]
    notes: list[str]


class KeptHistory(Struct):
    """The numbers of the sessions and turns that were newly kept."""

    problems: list[str]
    notes: list[str]
    sessions: int = 0
    turns: int = 0


def find_past_sessions(settings: Settings, folder: Path) -> PastSessions:
    """Find the sessions of the project in `folder` that are within the retention, in every client's files."""
    home = find_user_home()
    if home is None:
        raise Unavailable("cannot find transcripts: the home folder is unknown", "set HOME")
    since = times.add_seconds(times.now(), seconds=-turns.RETENTION_DAYS * 86_400)
    search = TranscriptSearch(settings, folder, home, since)
    record = ActivityRecord.locate(settings)
    projects = {locate_project(settings, folder).name, *search.project.names}
    past = PastSessions([], search.problems, [])
    for client in ADAPTERS:
        if all(is_recording(record, client, project) for project in projects):
            past.files += search.find(client)
        else:
            past.notes.append(f"left out the sessions of {client}: it was installed with --no-keep")
    if search.unassigned:
        past.notes.append(f"left out sessions in folders that may have held another project: {min(search.unassigned)}")
    if any(load_withdrawn(settings, [], project, []).periods for project in projects):
        past.notes.append("left out the turns from before this project's facts were erased")
    past.files.sort()  # A fork has copies of its parent's turns, so the older session must claim them first.
    return past


def keep_past_sessions(
    settings: Settings, folder: Path, past: PastSessions, progress: Progress = ignore_progress, *, embeds: bool = True
) -> KeptHistory:
    """Keep the turns that are not kept yet. A transcript that cannot be read is one of the `problems`."""
    history = KeptHistory(list(past.problems), list(past.notes))
    if not past.files:
        return history
    settings = structs.replace(settings, project=locate_project(settings, folder).name)
    if settings.url is None:
        open_routed_app(settings, face="cli", cwd=folder).close()  # `forget` needs the shared database too
    for client in sorted({file.client for file in past.files}):
        own = structs.replace(settings, agent=settings.agent or clients.get_agent_name(client))
        with closing(open_private_app(own, face="cli", cwd=folder)) as app:
            files = [file for file in past.files if file.client == client]
            asyncio.run(_keep_files(replace(app.context, progress=progress), settings, files, history))
    with closing(open_private_app(settings, face="cli", cwd=folder)) as app:
        asyncio.run(_finish_history(replace(app.context, progress=progress), history, embeds=embeds))
    return history


async def _keep_files(ctx: Context, settings: Settings, files: list[TranscriptFile], history: KeptHistory) -> None:
    for done, file in enumerate(files):
        ctx.progress(done, len(files), f"reading the sessions of {file.client}")
        try:
            session = open_session(settings, file.path, MESSAGES, project=ctx.caller.project)
            session.id = session.id or file.path.stem
            if session.is_off or session.is_subagent or off_switch.find_origin(file.folder) is not None:
                continue
        except (*READ_ERRORS, CortexError) as error:
            history.problems.append(describe_failure(file.path, error))
            continue
        added = await keeping.keep_session(ctx, settings, session, file.client)
        history.sessions += added > 0
        history.turns += added
        if session.damaged_lines or session.lacks_history:
            # Damage cannot be repaired, so it fails only the run that keeps the rest of the session.
            faults = history.problems if added else history.notes
            faults.append(f"left out part of {file.path}: some of the session is damaged or missing")


async def _finish_history(ctx: Context, history: KeptHistory, *, embeds: bool) -> None:
    await keeping.erase_outdated(ctx)
    if not embeds:
        return
    try:
        waiting = await embed_turns(ctx, seconds=EMBED_SECONDS)
    except CortexError as error:
        history.problems.append(f"the turns are found only by their words: {error.message}")
        return
    if waiting:
        older = format_count(waiting, "older turn")
        history.notes.append(f"found only by their words for now: {older}; `cortex embed` finishes them")
