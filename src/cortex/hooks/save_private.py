"""Saving to the private database: lessons, rules, candidates, conversations and the clients' notes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import Any

from cortex.app import open_private_app
from cortex.base import times
from cortex.base.request_base import Deadline
from cortex.client.client import Client
from cortex.db.connect import Tx
from cortex.documents.notes import folders, saving
from cortex.documents.notes.changes import FolderChanges, list_changes
from cortex.errors import CortexError, Invalid, TooLarge
from cortex.hooks import activity, error_log, sessions
from cortex.hooks.save_queue import (
    QueuedCandidate,
    QueuedFolders,
    QueuedRule,
    QueuedSession,
)
from cortex.integrations import clients
from cortex.ledger.mark_entries import SHARED_AS
from cortex.memory.facts import marks
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.ops.facts.write import NewFact
from cortex.memory.ops.private import capturing, moving
from cortex.memory.projects import private_record
from cortex.memory.statements.identity import are_identical
from cortex.ops.context import Context
from cortex.ops.operation import Instant
from cortex.sessions import keeping, rewinds, session_summary
from cortex.sessions.kept import captured, kept_sessions
from cortex.sessions.opening import OpenedSession
from cortex.sessions.session_summary import Lesson
from cortex.sessions.transcripts import rules
from cortex.settings import Settings


async def save_session_facts(
    config: Settings, session: QueuedSession, transcript: OpenedSession, lessons: list[Lesson]
) -> None:
    """Store a session's new lessons, link its facts to their turns, and hide those of rewound turns."""
    if not (lessons or private_record.has_content(config.private_db)):
        return
    async with _open(config) as ctx:
        lessons = await ctx.database.read(partial(_keep_stored_wordings, project=ctx.caller.project, lessons=lessons))
        try:
            if lessons:
                await _save_lessons(ctx, config, session, lessons)
        except (Invalid, TooLarge) as error:  # a retry would be rejected too
            error_log.write_line(config.home, f"a lesson was not stored: {error.message}")
        lesson_ids = await ctx.database.read(partial(_list_lesson_ids, project=ctx.caller.project, lessons=lessons))
        await keeping.follow_rewinds(ctx, rewinds.outline_session(transcript, session.host), lesson_ids)


async def _save_lessons(ctx: Context, config: Settings, session: QueuedSession, lessons: list[Lesson]) -> None:
    """Store the new lessons, up to the session's limit."""
    with sessions.open_session_state(config.home, session.session) as state:
        limit = session_summary.SESSION_LESSONS_MAX - state.lessons
    facts = [_build_lesson_fact(session, lesson) for lesson in lessons]
    unused = await ctx.database.read(partial(_list_unused_ids, project=ctx.caller.project, lessons=lessons))
    stored = await capturing.store_lessons(ctx, facts, limit)
    new = await ctx.database.read(lambda tx: [one for one in unused if captured.is_used(tx, one)])
    activity.record_capture(config, session.host, session.session, ctx.caller.project, new)
    with sessions.open_session_state(config.home, session.session) as state:
        state.lessons += stored


def _build_lesson_fact(session: QueuedSession, lesson: Lesson) -> NewFact:
    return NewFact(
        content=lesson.text,
        tags=[captured.LESSON_TAG],
        source=session.host,
        meta={captured.SESSION_KEY: kept_sessions.make_session_key(session.session)},
        confidence="inferred",
        valid_from=Instant(lesson.at or session.at or times.now()),
    )


def _keep_stored_wordings(tx: Tx, project: str, lessons: list[Lesson]) -> list[Lesson]:
    """Give each lesson the text under which an earlier release stored it, so that a removed one does not return."""
    kept = []
    for lesson in lessons:
        was_stored = captured.is_used(tx, captured.choose_lesson_id(tx, project, lesson.former_text))
        kept.append(Lesson(lesson.former_text, lesson.at, lesson.former_text) if was_stored else lesson)
    return kept


def _list_lesson_ids(tx: Tx, project: str, lessons: list[Lesson]) -> list[str]:
    return [captured.choose_lesson_id(tx, project, lesson.text) for lesson in lessons]


def _list_unused_ids(tx: Tx, project: str, lessons: list[Lesson]) -> list[str]:
    return [fact_id for fact_id in _list_lesson_ids(tx, project, lessons) if not captured.is_used(tx, fact_id)]


async def place_episodes(config: Settings) -> None:
    """Prepare the database for episodes. A server's client keeps them private, unless it has sent some before."""
    if private_record.awaits_episodes(config):
        async with _open(config) as ctx:
            await moving.set_switches(config, ctx, keeps_episodes=True)
    record = private_record.read_record(config)
    if (record is not None and record.keeps_episodes is not None) or config.url is None:
        return
    if not sessions.has_saved_episode(config.home, config.url):
        async with _open(config) as ctx:
            await moving.set_switches(config, ctx, keeps_episodes=True)
    elif private_record.find_loss(config) is None:
        has_database = private_record.has_content(config.private_db)
        private_record.update_record(config, has_database=has_database, keeps_episodes=False)


def _name_origin(session_id: str) -> dict[str, Any] | None:
    return {captured.STATED_IN_KEY: kept_sessions.make_session_key(session_id)} if session_id else None


async def save_rule(config: Settings, rule: QueuedRule) -> None:
    fact = NewFact(
        content=rule.text,
        type=rule.type,
        tags=[captured.RULE_TAG],
        source=rule.host,
        meta=_name_origin(rule.session),
        valid_from=Instant(rule.at),
    )
    async with _open(config) as ctx:
        await capturing.store_once(ctx, rule.id, fact)
        if await ctx.database.read(partial(captured.is_in_force, fact_id=rule.id, text=rule.text)):
            await capturing.record_statement(ctx, rule.id, rule.at, fact.meta)
        candidate_id = await ctx.database.read(lambda tx: _choose_candidate_id(tx, ctx.caller.project, rule.text))
        # Erase the candidate instead of retracting it, so that forgetting the rule leaves no copy.
        if await ctx.database.read(partial(captured.is_waiting_candidate, fact_id=candidate_id)):
            from cortex.memory.ops.erasure import commands, received  # few rules have a candidate

            await ctx.journal.commit(
                commands.FactsErased(actor=ctx.caller.actor, at=ctx.now(), fact_ids=(candidate_id,))
            )
            await received.scrub_erased(ctx)


async def save_candidate(config: Settings, candidate: QueuedCandidate) -> None:
    """Store a candidate as an already expired fact. Skip it if it was decided before or is a rule of the project."""
    fact = NewFact(
        content=candidate.text,
        type=candidate.type,
        tags=[captured.CANDIDATE_TAG],
        source=candidate.host,
        meta=_name_origin(candidate.session),
        valid_from=Instant(candidate.at),
        valid_until=Deadline(times.add_seconds(candidate.at, seconds=1e-6)),
    )
    statement = rules.strip_framing(candidate.text)
    async with _open(config) as ctx:
        filters = Filters(reader=SYSTEM_READER, projects=(ctx.caller.project,), tags=(captured.RULE_TAG,))

        def choose_id(tx: Tx) -> str | None:
            stated = gated.iter_facts(tx, filters, TimeView(compute_effective_now(tx, ctx.now())))
            if any(are_identical(statement, rules.strip_framing(rule.content)) for rule in stated):
                return None
            return _choose_candidate_id(tx, ctx.caller.project, candidate.text)

        if (fact_id := await ctx.database.read(choose_id)) is not None:
            await capturing.store_once(ctx, fact_id, fact)
            if await ctx.database.read(partial(captured.is_waiting_candidate, fact_id=fact_id)):
                await capturing.record_statement(ctx, fact_id, candidate.at, fact.meta)


def _choose_candidate_id(tx: Tx, project: str, text: str) -> str:
    """Return the same id for "Please always use pnpm." and "From now on, always use pnpm"."""
    return captured.choose_statement_id(tx, "candidate", project, text, rules.strip_framing)


async def save_folders(config: Settings, queued: QueuedFolders) -> None:
    """Update the facts that come from the memory folders. Do not create a private database for empty folders."""
    root = Path(queued.root)
    # Stamp first, so that any later change is noticed.
    stamps = {folder: folders.stamp_folder(Path(folder.path)) for folder in queued.folders}
    changes = FolderChanges() if config.private_db.exists() else list_changes(None, config, queued.folders, root)
    if changes.changed or config.private_db.exists():
        async with _open(config) as ctx:
            if config.url is not None:
                await _check_shares(config, ctx)
            changes = await ctx.database.read(partial(list_changes, settings=config, listed=queued.folders, root=root))
            await saving.apply_changes(ctx, changes, clients.get_agent_name)
    if not folders.are_saved(config, queued.folders, root):
        for path, reason in changes.unread.items():
            error_log.write_line(config.home, f"skipped the memory notes in {path}: {reason}")
        for folder, before in stamps.items():
            folders.mark_saved(config, folder, root, before, changes.unread)


async def check_shared_lessons(config: Settings) -> None:
    """Remove from a client's private episodes the lessons and quotes that someone else forgot on its server."""
    if config.url is None or not private_record.has_content(config.private_db):
        return
    async with _open(config) as ctx:
        if await ctx.database.read(lambda tx: marks.is_in_use(tx, SHARED_AS)):
            await _check_shares(config, ctx)


async def _check_shares(config: Settings, ctx: Context) -> None:
    from cortex.memory.ops.erasure import received  # only a server's client needs it

    try:
        async with Client(config, config.home, face="cli") as client:
            await received.check_shares(ctx, partial(client.call, private=ctx))
    except CortexError as error:  # Notes are saved even if the server cannot be used.
        error_log.write_line(config.home, f"cannot check which shared lessons were forgotten: {error.message}")


@asynccontextmanager
async def _open(config: Settings) -> AsyncIterator[Context]:
    with closing(open_private_app(config, face="cli", cwd=config.home)) as app:
        yield app.context
