"""Writes the changes of memory folders. `ctx` is always the context of the private database."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from msgspec import structs, to_builtins

from cortex.base import times
from cortex.base.request_base import Deadline
from cortex.documents.notes.changes import FolderChanges, NoteChange, NoteOrigin
from cortex.errors import Conflict, Invalid, NotFound, TooLarge
from cortex.memory.erasure import forgotten_lines
from cortex.memory.model import Fact
from cortex.memory.ops.facts.write import NewFact, ReviseFact, revise
from cortex.memory.ops.private import capturing
from cortex.ops.context import Context
from cortex.ops.operation import Instant
from cortex.sessions.kept import captured
from cortex.settings.project_detection import USER


async def apply_changes(ctx: Context, changes: FolderChanges, name_agent: Callable[[str], str]) -> None:
    """Save the changes, each by its client's agent. A fact that the user changed meanwhile waits for the next run."""
    if changes.shared:
        await ctx.database.write(lambda tx: forgotten_lines.hash_shared_entries(tx, ctx.node_key, changes.shared))
    for fact, origin in changes.deleted:
        until = Deadline(max(ctx.now(), times.add_seconds(fact.valid_from, seconds=1e-6)))
        meta = _add_origin(fact, structs.replace(origin, deleted=True))
        with suppress(NotFound, Conflict):
            await revise.run(ctx, ReviseFact(id=fact.id, valid_until=until, meta=meta, if_revision=fact.revision))
    for change in changes.changed:
        author = replace(ctx, caller=replace(ctx.caller, actor=name_agent(change.entry.client)))
        try:
            if change.before is None:
                await _store_note(author, change)
            else:
                with suppress(NotFound, Conflict):
                    await _revise_note(author, change, change.before)
        except (Invalid, TooLarge) as error:  # a retry would be rejected too
            changes.unread[Path(change.entry.origin.file)] = error.message


async def _store_note(ctx: Context, change: NoteChange) -> None:
    entry = change.entry
    fact = NewFact(
        content=change.text,
        type=entry.note.type,
        tags=[captured.make_memory_tag(entry.client)],
        source=entry.client,
        meta={captured.ORIGIN_KEY: to_builtins(entry.origin)},
        confidence="inferred",
        valid_from=Instant(entry.at),
        project=USER if entry.personal else None,
    )
    await capturing.store_once(ctx, change.fact_id, fact, continues=change.continues)


async def _revise_note(ctx: Context, change: NoteChange, before: Fact) -> None:
    entry = change.entry
    request = ReviseFact(
        id=before.id,
        content=change.text,
        type=entry.note.type,
        meta=_add_origin(before, entry.origin),
        valid_from=Instant(entry.at),
        clear=["valid_until"],
        if_revision=before.revision,
    )
    await revise.run(ctx, request)


def _add_origin(fact: Fact, origin: NoteOrigin) -> dict[str, object]:
    return (fact.meta or {}) | {captured.ORIGIN_KEY: to_builtins(origin)}
