"""Saving what waits: one shared fact for each session, revised as it goes on, and its lessons as private facts."""

import asyncio
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import TypeAlias

from msgspec import structs, to_builtins

from cortex import settings
from cortex.app import App, open_app, open_private_app
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, TooLarge
from cortex.integrations import clients
from cortex.integrations.hooks import error_log, hub_sync, save_queue, session_summary, sessions, transcripts
from cortex.integrations.hooks.save_queue import QueuedSession
from cortex.integrations.hooks.session_episode import describe_episode, uses_code_memory
from cortex.integrations.hooks.session_summary import Lesson, SessionSummary
from cortex.integrations.hooks.transcripts import SessionLog
from cortex.memory import captured, kept_sessions
from cortex.memory.episodes.model import EPISODE, EpisodeData
from cortex.ops.episodes.messages import DrawPatterns
from cortex.ops.facts.projects import ListProjects
from cortex.ops.facts.write import NewFact, ReviseFact, StoreFact
from cortex.ops.operation import Instant
from cortex.ops.private import capturing
from cortex.remote.client import Client
from cortex.settings import Settings

_Memory: TypeAlias = App | Client


def save_waiting(home: Path) -> set[Path]:
    """Save every session that waits. Returns the files of those that cannot be: they wait on, and why is noted."""
    failed = set()
    for path in save_queue.next_to_save(home):
        try:
            with save_queue.claim_entry(path) as session:
                if session is not None:
                    asyncio.run(_save(home, session))
        except Exception as error:  # noqa: BLE001 - `cortex doctor` tells of it; one session must not hold up the others
            failed.add(path)
            told = error if isinstance(error, CortexError | OSError) else repr(error)
            error_log.write_line(home, f"what happened in a session is not saved yet: {told}")
    sessions.forget_old(home)
    return failed


async def _save(home: Path, session: QueuedSession) -> None:
    folder, log = Path(session.folder), _happened(session)
    summary = session_summary.summarize(clients.BY_NAME[session.host].title, log, folder)
    lessons = session_summary.collect_lessons(log)
    if summary is None and not lessons:
        return
    chosen = settings.load(flags=session.flags, environ=_environment(session), cwd=folder)
    try:
        if lessons:
            await _save_lessons(home, chosen, session, lessons)
    finally:  # a damaged private file must not cost the episode
        if summary is not None:
            await _save_episode(home, chosen, session, log, summary)


async def _save_lessons(home: Path, chosen: Settings, session: QueuedSession, lessons: list[Lesson]) -> None:
    with sessions.session_state(home, session.session) as remembered:
        limit = session_summary.SESSION_LESSONS_MAX - remembered.lessons
    facts = [
        NewFact(
            content=lesson.text,
            tags=[captured.LESSON_TAG],
            source=session.host,
            confidence="inferred",
            valid_from=_as_instant(lesson.at or session.at),
        )
        for lesson in lessons
    ]
    with closing(open_private_app(chosen, face="cli", cwd=Path(session.folder))) as app:
        stored = await capturing.store_lessons(app.context, facts, limit)
    with sessions.session_state(home, session.session) as remembered:
        remembered.lessons += stored


def _as_instant(time: str | None) -> Instant | None:
    return None if time is None else Instant(time)


async def _save_episode(
    home: Path, chosen: Settings, session: QueuedSession, log: SessionLog, summary: SessionSummary
) -> None:
    folder = Path(session.folder)
    place = chosen.url or str(chosen.db)
    with sessions.session_state(home, session.session) as remembered:
        known_id = remembered.episode if remembered.place == place else None
    episode = describe_episode(chosen, session.host, folder, log, summary)
    async with _memory(chosen, folder) as memory:
        try:
            fact_id = await _keep(memory, session, summary, episode, known_id)
        except (Invalid, TooLarge, Forbidden) as error:
            # It would be refused again.
            error_log.write_line(home, f"what happened in a session is not kept: {error.message}")
            return
        if episode is not None and episode.outcome != "unknown" and uses_code_memory(chosen):
            await _draw_patterns(memory, home)
    with sessions.session_state(home, session.session) as remembered:
        remembered.place, remembered.episode = place, fact_id
    hub_sync.start_sync(chosen, always=True)


async def _draw_patterns(memory: _Memory, home: Path) -> None:
    try:
        await memory.call(DrawPatterns())
    except CortexError as error:  # the session is saved, and counts at the next drawing
        error_log.write_line(home, f"no patterns were drawn: {error.message}")


def _environment(session: QueuedSession) -> Mapping[str, str]:
    """The variables of this process, without a key that it has for another node than the session's."""
    if os.environ.get("CORTEX_URL") in {None, "", session.flags.get("url")}:
        return os.environ
    return {name: value for name, value in os.environ.items() if name != "CORTEX_KEY"}


def _happened(session: QueuedSession) -> SessionLog:
    """What the transcript says; of a host that keeps none, what it said at the event itself."""
    happened = transcripts.read(Path(session.transcript)) if session.transcript else SessionLog()
    if session.prompt and not happened.prompts:
        happened.asked(session.prompt)
    if session.answer:
        happened.answered(session.answer)
    return happened


async def _keep(
    memory: _Memory, session: QueuedSession, summary: SessionSummary, episode: EpisodeData | None, known_id: str | None
) -> str:
    """Store the fact of a session, or say in it what happened since. Returns its id."""
    beside = {"asked": summary.asked} | ({EPISODE: to_builtins(episode)} if episode else {})
    if known_id is None:
        new = StoreFact(
            content=summary.content,
            type=kept_sessions.TYPE,
            key=kept_sessions.session_key(session.session),
            meta=beside,
            source=session.host,
            confidence="inferred",
            valid_from=_as_instant(summary.at or session.at),
        )
        return (await memory.call(new)).id
    since = _as_instant(summary.at)
    try:
        await memory.call(ReviseFact(id=known_id, content=summary.content, meta=beside, valid_from=since))
    except (NotFound, Conflict):
        pass  # somebody retracted or forgot it: then it does not come back
    return known_id


@asynccontextmanager
async def _memory(chosen: Settings, folder: Path) -> AsyncIterator[_Memory]:
    """The memory that the settings name."""
    if chosen.url is not None:
        async with Client(await _admitted(chosen, folder), folder) as node:
            yield node
        return
    app = open_app(chosen, face="cli", cwd=folder)
    try:
        yield app
    finally:
        app.close()


async def _admitted(chosen: Settings, folder: Path) -> Settings:
    """The settings with an agent that the node lets write with their key."""
    try:
        async with Client(chosen, folder) as node:
            await node.call(ListProjects())
    except Forbidden:
        # The key was made for one agent, or other keys are for this one. Who gives no name writes under the key's own.
        return structs.replace(chosen, agent=None)
    return chosen
