"""Write captured facts to the private file: lessons, rules, and the notes of the clients' memory folders."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import structs, to_builtins

from cortex import times
from cortex.app import open_private_app
from cortex.errors import Conflict, Invalid, NotFound, TooLarge
from cortex.integrations import clients
from cortex.integrations.hooks import error_log, memory_folders, session_summary, sessions
from cortex.integrations.hooks.memory_changes import FolderChanges, NoteChange, NoteOrigin, compare_folders
from cortex.integrations.hooks.save_queue import QueuedFolders, QueuedRule, QueuedSession
from cortex.integrations.hooks.session_summary import Lesson
from cortex.memory import captured, kept_sessions
from cortex.memory.model import Fact
from cortex.ops.context import Context
from cortex.ops.facts.write import NewFact, ReviseFact, revise
from cortex.ops.operation import Instant
from cortex.ops.private import capturing
from cortex.request_base import Deadline
from cortex.settings import Settings
from cortex.settings.project_detection import USER


async def save_lessons(chosen: Settings, session: QueuedSession, lessons: list[Lesson]) -> list[str]:
    """Store the lessons that are new, up to the session's limit. Returns those that the user has forgotten."""
    with sessions.session_state(chosen.home, session.session) as remembered:
        limit = session_summary.SESSION_LESSONS_MAX - remembered.lessons
    facts = [
        NewFact(
            content=lesson.text,
            tags=[captured.LESSON_TAG],
            source=session.host,
            meta={captured.SESSION_KEY: kept_sessions.session_key(session.session)},
            confidence="inferred",
            valid_from=Instant(lesson.at or session.at or times.now()),
        )
        for lesson in lessons
    ]
    async with _open(chosen) as ctx:
        stored = await capturing.store_lessons(ctx, facts, limit)
        forgotten = await ctx.database.read(
            lambda tx: [one.text for one in lessons if captured.is_forgotten_lesson(tx, ctx.caller.project, one.text)]
        )
    with sessions.session_state(chosen.home, session.session) as remembered:
        remembered.lessons += stored
    return forgotten


async def save_rule(chosen: Settings, rule: QueuedRule) -> None:
    """Store a rule under the id that the hook has announced."""
    fact = NewFact(
        content=rule.text, type=rule.type, tags=[captured.RULE_TAG], source=rule.host, valid_from=Instant(rule.at)
    )
    async with _open(chosen) as ctx:
        await capturing.store_once(ctx, rule.id, fact)


async def save_folders(chosen: Settings, queued: QueuedFolders) -> None:
    """Bring the facts of the memory folders up to date. Creates no private file for empty folders."""
    root = Path(queued.root)
    stamp = memory_folders.compute_stamp(queued.folders)  # first, so that a change from now on is noticed
    changes = FolderChanges() if chosen.private_db.exists() else compare_folders(None, queued.folders, root)
    if changes.changed or chosen.private_db.exists():
        async with _open(chosen) as ctx:
            changes = await ctx.database.read(partial(compare_folders, folders=queued.folders, root=root))
            await _apply_changes(ctx, changes)
    if not memory_folders.is_saved(chosen, root, stamp):
        for path, reason in changes.unread.items():
            error_log.write_line(chosen.home, f"the memory in {path} was not read: {reason}")
        memory_folders.mark_saved(chosen, root, stamp)


async def _apply_changes(ctx: Context, changes: FolderChanges) -> None:
    for fact, origin in changes.deleted:
        until = Deadline(max(ctx.now(), times.later(fact.valid_from, seconds=1e-6)))
        meta = _add_origin(fact, structs.replace(origin, deleted=True))
        await _revise(ctx, ReviseFact(id=fact.id, valid_until=until, meta=meta, if_revision=fact.revision))
    for change in changes.changed:
        try:
            await _save_note(replace(ctx, caller=replace(ctx.caller, actor=clients.agent_name(change.client))), change)
        except (Invalid, TooLarge) as error:  # it would be refused again
            changes.unread[Path(change.origin.file)] = error.message


async def _save_note(ctx: Context, change: NoteChange) -> None:
    note, before = change.note, change.before
    meta, since = _add_origin(before, change.origin), Instant(change.at)
    if before is None:
        fact = NewFact(
            content=note.text,
            type=note.type,
            tags=[captured.memory_tag(change.client)],
            source=change.client,
            meta=meta,
            confidence="inferred",
            valid_from=since,
            project=USER if change.personal else None,
        )
        await capturing.store_once(ctx, note.id, fact)
        return
    request = ReviseFact(id=note.id, content=note.text, type=note.type, meta=meta, valid_from=since)
    await _revise(ctx, structs.replace(request, clear=["valid_until"], if_revision=before.revision))


async def _revise(ctx: Context, request: ReviseFact) -> None:
    try:
        await revise.run(ctx, request)
    except (NotFound, Conflict):
        return  # the user changed the fact meanwhile, and the next comparison starts from that


def _add_origin(fact: Fact | None, origin: NoteOrigin) -> dict[str, object]:
    return (fact.meta or {} if fact else {}) | {captured.ORIGIN_KEY: to_builtins(origin)}


@asynccontextmanager
async def _open(chosen: Settings) -> AsyncIterator[Context]:
    app = open_private_app(chosen, face="cli", cwd=chosen.home)
    try:
        yield app.context
    finally:
        app.close()
