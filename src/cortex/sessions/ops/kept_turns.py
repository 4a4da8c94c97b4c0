"""Writes the turns and marks of agent sessions. `ctx` is always the context of the private database."""

import time
from collections.abc import Sequence
from functools import partial
from itertools import batched
from typing import Any, ClassVar

import msgspec

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import REWOUND, WITHDRAWN_TURN
from cortex.memory.changes import bulk_erase, derived_data, facts
from cortex.memory.embed import model_files
from cortex.memory.erasure import erasure, withdrawal_records
from cortex.memory.erasure.withdrawal_records import Record
from cortex.memory.facts import marks
from cortex.memory.gate import gated
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.model import Fact, RevisionContent
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.kept import captured, turn_links, turn_vectors, turns
from cortex.sessions.kept.hidden_turns import MarkChange
from cortex.sessions.kept.turn_links import TurnLink
from cortex.sessions.kept.turns import TurnText

_DAY_SECONDS = 86_400
# Erasing scrubs the database, so a project that is full loses this many turns at once.
_SPARE_TURNS = turns.PROJECT_TURNS_MAX // 100
_EMBEDDED_TOGETHER = 16
# The actor of the `erase` entries of turns that are too old or too many. The user has not taken those back.
EXPIRY_ACTOR = "retention"
_OF_PROJECTS = f"FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id AND r.type = '{turns.TYPE}'"

BATCH_MARKS = 1_000


class TurnChange(msgspec.Struct, frozen=True):
    """A turn to store, and the id of the turn that it replaces. Unless `hides_text`, the old text is no secret."""

    new: RevisionContent
    old_id: str | None = None
    hides_text: bool = False


class TurnsKept(Command[int], frozen=True, kw_only=True, tag="turns_kept"):
    """The command that stores and replaces turns. It returns the number of new ones."""

    order: ClassVar[Order] = "local"

    changes: tuple[TurnChange, ...]

    def apply(self, tx: Tx, log: LogAppender) -> int:
        added = 0
        for change in self.changes:
            # Another process may have stored or forgotten the turn since it was read.
            if captured.is_used(tx, change.new.id):
                continue
            if change.old_id is not None:
                if not erasure.select_unerased(tx, [change.old_id]):
                    continue
                bulk_erase.erase_facts(tx, log, [change.old_id])
                if not change.hides_text:
                    erasure.mark_scrubbed(tx, [change.old_id], log.ts)
            added += not facts.insert(tx, log, change.new).duplicate and change.old_id is None
        return added


def make_turn(
    ctx: Context, turn_id: str, text: TurnText, *, thread: str, client: str, at: str, answered_at: str
) -> RevisionContent:
    meta = {turns.PROMPT_LENGTH_KEY: len(text.prompt), turns.ANSWERED_KEY: answered_at, turns.ORIGIN_KEY: turn_id}
    return RevisionContent(
        id=turn_id,
        project=ctx.caller.project,
        content=text.join(),
        type=turns.TYPE,
        tags="[]",
        key=None,
        source=client,
        meta=msgspec.json.encode(meta).decode(),
        confidence="stated",
        valid_from=at,
        valid_until=times.add_seconds(at, seconds=turns.RETENTION_DAYS * _DAY_SECONDS),
        thread=thread,
        seq=None,
        salt=ctx.new_salt(),
        dated=True,
    )


def replace_turn(ctx: Context, old: Fact, text: TurnText, *, answered_at: str = "", hides_text: bool) -> TurnChange:
    """Return the change that gives a turn another text. A revision would keep the old one in its history."""
    meta = old.meta or {}
    new = make_turn(
        ctx,
        meta[turns.ORIGIN_KEY],
        text,
        thread=old.thread or "",
        client=old.source or "",
        at=old.valid_from,
        answered_at=answered_at or meta[turns.ANSWERED_KEY],
    )
    successor = msgspec.structs.replace(new, id=turns.identify_successor(old.id), project=old.project)
    return TurnChange(successor, old.id, hides_text)


def has_expired(tx: Tx, fact_id: str) -> bool:
    """Check whether a fact was erased only by the retention of turns."""
    actors = tx.execute("SELECT actor FROM transactions WHERE subject = ? AND kind = 'erase'", (fact_id,))
    return {actor for (actor,) in actors} == {EXPIRY_ACTOR}


def is_forgotten(tx: Tx, turn_id: str) -> bool:
    """Check whether the user erased a turn. One that release 0.4.0 erased has only its `erase` entry as a record."""
    if withdrawal_records.is_recorded(tx, WITHDRAWN_TURN, turn_id):
        return True
    latest = turns.find_latest_id(tx, turn_id)
    return captured.is_used(tx, latest) and not erasure.select_unerased(tx, [latest]) and not has_expired(tx, latest)


def choose_new_id(tx: Tx, turn_id: str) -> str | None:
    """Return the id under which to store a turn, or None if it is stored or forgotten."""
    latest = turns.find_latest_id(tx, turn_id)
    if not captured.is_used(tx, latest):
        return latest
    return turns.identify_successor(latest) if has_expired(tx, latest) else None


async def commit_changes(ctx: Context, changes: Sequence[TurnChange]) -> int:
    assert ctx.settings.is_private_file, "conversations are private"
    if not changes:
        return 0
    return await ctx.journal.commit(TurnsKept(actor=ctx.caller.actor, at=ctx.now(), changes=tuple(changes)))


def list_outdated(tx: Tx, now: str) -> list[str]:
    """List the turns of all projects that are past the retention or the size limit. Expired ones wait up to a day."""
    expired = f"FROM revision INDEXED BY revision_ends WHERE valid_until <= ? AND type = '{turns.TYPE}'"
    rows: list[Any] = []
    if query_value(tx, f"SELECT 1 {expired} LIMIT 1", (times.add_seconds(now, seconds=-_DAY_SECONDS),)):
        rows += tx.execute(f"SELECT fact_id {expired}", (now,))
    counts: Any = tx.execute(f"SELECT p.id, count(*) {_OF_PROJECTS} GROUP BY p.id").fetchall()
    for project, count in counts:
        if count > turns.PROJECT_TURNS_MAX:
            oldest = f"SELECT r.fact_id {_OF_PROJECTS} WHERE p.id = ? ORDER BY r.valid_from LIMIT ?"
            rows += tx.execute(oldest, (project, count - turns.PROJECT_TURNS_MAX + _SPARE_TURNS))
    return list(dict.fromkeys(fact_id for (fact_id,) in rows))


def find_local_model(ctx: Context) -> str | None:
    """Return the name of the embedder if it is Cortex's own model, and is installed."""
    embedder = ctx.semantic_index.embedder
    is_local = ctx.settings.embedder_kind == "local" and not embedder.absent
    name = model_files.get_configured_model(ctx.settings).version
    return name if is_local and embedder.name == name else None


async def count_unembedded_turns(ctx: Context) -> int:
    model = find_local_model(ctx)
    return len(await ctx.database.read(partial(turn_vectors.list_unembedded, embedder=model))) if model else 0


async def embed_turns(ctx: Context, *, seconds: float) -> int:
    """Embed the newest turns that lack a vector, and return the number that still do. Raises a CortexError."""
    model = find_local_model(ctx)
    if model is None:
        return 0
    until = time.monotonic() + seconds
    rows = await ctx.database.read(partial(turn_vectors.list_unembedded, embedder=model))
    total = len(rows)
    while rows and time.monotonic() < until:
        ctx.progress(total - len(rows), total, "embedding turns")
        read = partial(gated.read_rows, reader=SYSTEM_READER.admit_turns(), row_ids=rows[:_EMBEDDED_TOGETHER])
        batch = [fact for fact in (await ctx.database.read(read)).values() if fact.type == turns.TYPE]
        del rows[:_EMBEDDED_TOGETHER]
        if batch:
            texts = [turn_vectors.format_for_embedding(turns.read_text(fact)) for fact in batch]
            vectors = await ctx.semantic_index.embedder.embed_in_thread(texts)
            fact_ids = [fact.id for fact in batch]
            await ctx.database.write(
                partial(turn_vectors.store_vectors, embedder=model, fact_ids=fact_ids, vectors=vectors)
            )
    return len(rows)


# Writes the marks of agent sessions. `ctx` is always the context of the private database.


class SessionsMarked(Command[None], frozen=True, kw_only=True, tag="sessions_marked"):
    """The command that links facts to their turns, and records withdrawals and what a rewind has changed."""

    order: ClassVar[Order] = "local"

    links: tuple[TurnLink, ...] = ()
    records: tuple[Record, ...] = ()
    changes: tuple[MarkChange, ...] = ()

    def apply(self, tx: Tx, log: LogAppender) -> None:
        turn_links.write_links(tx, log, self.links)
        withdrawal_records.write_records(tx, log, self.records)
        for change in self.changes:
            marks.write_mark(tx, log, change.mark, change.id, change.project, change.value)
            if change.mark == REWOUND and not change.value:
                derived_data.queue_unembedded(tx, change.id)


async def link_turns(ctx: Context, links: Sequence[TurnLink], changes: Sequence[MarkChange] = ()) -> None:
    if links or changes:
        await ctx.journal.commit(
            SessionsMarked(actor=ctx.caller.actor, at=ctx.now(), links=tuple(links), changes=tuple(changes))
        )


async def record_withdrawals(ctx: Context, records: Sequence[Record]) -> None:
    for batch in batched(records, BATCH_MARKS):
        await ctx.journal.commit(SessionsMarked(actor=ctx.caller.actor, at=ctx.now(), records=batch))
