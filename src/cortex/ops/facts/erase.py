"""Erasing facts for good: from the database, its index, the raw files and the receipts of votes on them."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import ClassVar, Literal

from msgspec import Struct, structs

from cortex.base import resident
from cortex.base.plurals import counted
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.ledger.chain import LogAppender
from cortex.memory import erasure, import_marks
from cortex.memory.activity.record import list_records
from cortex.memory.changes import bulk_erase
from cortex.memory.episodes.queries import find_drawn_from
from cortex.memory.model import ForgetReceipt
from cortex.ops.context import Context
from cortex.ops.facts.commands import FactErased
from cortex.ops.journal import Command
from cortex.ops.node_state import hub_state
from cortex.ops.node_state.devices import explain_unconfirmed
from cortex.ops.operation import Order
from cortex.retrieval.index import full_text
from cortex.settings import Settings
from cortex.votes import log as logs
from cortex.votes.receipts.comparison import drop_reasons

# Facts erased in one transaction; other writers get their turn in between.
ERASE_BATCH_FACTS = 250
# Of many facts, so many are searched for in the raw files afterwards: each sample costs a pass over the file.
RESIDENT_STOP_SECONDS = 3
SAMPLED_FACTS = 8


class FactsErased(Command[None], frozen=True, kw_only=True, tag="facts_erased"):
    """Text, salt and index rows of several facts deleted."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        bulk_erase.erase_facts(tx, log, self.fact_ids)


class ErasureCleanup(Struct, frozen=True):
    """How far erased facts are gone from the raw files; the fields are those of a ForgetReceipt."""

    state: Literal["erased", "scrubbed"]
    residue: int
    note: str
    confirmed: list[str] = []
    unconfirmed: list[str] = []


async def erase_fact(ctx: Context, fact_id: str) -> ForgetReceipt:
    """Erase every revision of a fact, and say what of it may still be found."""
    patterns = await ctx.database.read(lambda tx: find_drawn_from(tx, [fact_id], ctx.reach))
    samples = await _prepare(ctx, [*patterns, fact_id])
    if patterns:  # they quote the episode, and go first: without it they could not be found again
        await ctx.journal.commit(FactsErased(actor=ctx.caller.actor, at=ctx.now(), fact_ids=tuple(patterns)))
    erased = await ctx.journal.commit(FactErased(actor=ctx.caller.actor, at=ctx.now(), fact_id=fact_id))
    cleanup = await _confirm(ctx, await _clean_up(ctx, [*patterns, fact_id], samples), patterns)
    return ForgetReceipt(
        id=fact_id,
        state=cleanup.state,
        erased_at=erased.at,
        revisions=erased.revisions,
        entry=erased.entry,
        residue=cleanup.residue,
        note=cleanup.note,
        confirmed=cleanup.confirmed,
        unconfirmed=cleanup.unconfirmed,
    )


async def erase_facts(ctx: Context, fact_ids: Sequence[str]) -> ErasureCleanup:
    """Erase facts batch by batch and clean the raw files once. After an interruption the rest is still there."""
    patterns = await ctx.database.read(lambda tx: find_drawn_from(tx, fact_ids, ctx.reach))
    fact_ids = [*patterns, *fact_ids]
    samples = await _prepare(ctx, fact_ids)
    for start in range(0, len(fact_ids), ERASE_BATCH_FACTS):
        batch = tuple(fact_ids[start : start + ERASE_BATCH_FACTS])
        await ctx.journal.commit(FactsErased(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))
        ctx.progress(start + len(batch), len(fact_ids), "erasing")
    return await _confirm(ctx, await _clean_up(ctx, fact_ids, samples), patterns)


async def scrub_erased(ctx: Context, samples: Sequence[erasure.Sample] = ()) -> ErasureCleanup:
    """Clean caches, receipts and the raw files after taking in erasures from another node."""
    return await _clean_up(ctx, await ctx.database.read(erasure.unscrubbed), tuple(samples))


async def _confirm(ctx: Context, cleanup: ErasureCleanup, patterns: Sequence[str]) -> ErasureCleanup:
    """Send the erasures to the other nodes now, and say which have them. A hub cannot call its devices."""
    peers = await ctx.sync.confirm_changes()
    devices = await ctx.database.read(hub_state.list_devices)
    unconfirmed = [*peers.unconfirmed, *devices]
    notes = [f"Confirmed by {', '.join(peers.confirmed)}"] if peers.confirmed else []
    if unconfirmed:
        notes += await ctx.database.read(lambda tx: explain_unconfirmed(tx, peers.unconfirmed, ctx.now()))
    if patterns:
        notes.append(f"Also erased: {counted(len(patterns), 'pattern')} drawn from it; see `cortex pattern draw`")
    note = ". ".join([*notes, cleanup.note])
    return structs.replace(cleanup, note=note, confirmed=peers.confirmed, unconfirmed=unconfirmed)


async def _prepare(ctx: Context, fact_ids: Sequence[str]) -> tuple[erasure.Sample, ...]:
    # Before the facts are erased: a crash in between leaves the facts, and receipts without their reasons.
    await _drop_reasons(ctx, fact_ids)
    for start in range(0, len(fact_ids), ERASE_BATCH_FACTS):
        batch = fact_ids[start : start + ERASE_BATCH_FACTS]
        await ctx.database.write(partial(import_marks.mark_forgotten, key=ctx.node_key, fact_ids=batch))
    sampled = fact_ids[:: len(fact_ids) // SAMPLED_FACTS + 1]
    return await ctx.database.read(lambda tx: tuple(one for fact in sampled for one in erasure.samples(tx, fact)))


async def _clean_up(ctx: Context, fact_ids: Sequence[str], samples: tuple[erasure.Sample, ...]) -> ErasureCleanup:
    # A second time: a vote may have come in between. From now on there is none.
    problems = await _drop_reasons(ctx, fact_ids)
    ctx.answers.clear()
    if await ctx.answers.evict() is False:
        # Its text cannot be read there any more, since the secret that locked it is gone.
        problems.append("Redis could not be reached: what it holds of the text is unreadable, and goes by itself")
    ctx.semantic_index.forgotten()
    await ctx.database.read(ctx.semantic_index.purge)
    is_unrecorded = await asyncio.to_thread(clear_activity, ctx.settings, fact_ids)
    if not is_unrecorded:
        problems.append("The activity record cannot be changed and still has ids: `cortex doctor` tries again")
    emptied = await scrub(ctx)
    residue = await _residue(ctx, samples) if emptied else 0
    if not emptied:
        problems.append("A reader holds the write-ahead log: when it has ended, `cortex doctor` finishes this")
    elif residue:
        problems.append("Traces were found in the raw files: `cortex doctor` writes the file anew without them")
    elif is_unrecorded:
        at = ctx.now()
        await ctx.database.write(lambda tx: erasure.mark_scrubbed(tx, fact_ids, at))
    note = ". ".join([*problems, "Backups, exports and copies made before still hold the text."])
    return ErasureCleanup("scrubbed" if emptied and is_unrecorded and not residue else "erased", residue, note)


async def _drop_reasons(ctx: Context, fact_ids: Sequence[str]) -> list[str]:
    """Take the reasons of votes on facts out of the receipts that lie here. Returns what could not be done."""
    votes, hub = await ctx.database.read(lambda tx: (logs.state(tx), hub_state.read_info(tx)))
    problems: list[str] = []
    for origin in filter(None, {votes.origin if votes else None, hub.votes_log if hub else None}):
        problems += await asyncio.to_thread(drop_reasons, ctx.settings.home, origin, *fact_ids)
    return problems


def clear_activity(settings: Settings, fact_ids: Sequence[str]) -> bool:
    """Remove erased facts from the activity records next to the file. False if one cannot be changed."""
    try:
        for record in list_records(settings):
            record.remove_facts(fact_ids)
    except (OSError, Unavailable):
        return False
    return True


async def scrub(ctx: Context) -> bool:
    """Delete the graphs of vectors, empty the index's leftovers and the write-ahead log.

    False where a reader of another process holds the log, or a graph cannot be deleted.
    """
    await asyncio.to_thread(_stop_resident, ctx.settings)
    dropped = await asyncio.to_thread(ctx.semantic_index.drop_sidecars)
    await ctx.database.write(_sweep)
    return await asyncio.to_thread(ctx.database.empty_log) and dropped


def _stop_resident(settings: Settings) -> None:
    """End the resident process. It keeps no facts, but words of them stay in its caches and freed memory."""
    try:
        resident.stop(settings.home, RESIDENT_STOP_SECONDS)
    except (OSError, Unavailable):  # a sandbox without sockets, or a process that hangs or still stores
        resident.dismiss(settings.home)


def _sweep(tx: Tx) -> None:
    hub_state.drop_forgotten(tx)
    full_text.sweep_leftovers(tx)


async def _residue(ctx: Context, taken: tuple[erasure.Sample, ...]) -> int:
    left = await asyncio.to_thread(erasure.scan, ctx.database.path, taken)
    return await ctx.database.read(lambda tx: sum(not erasure.held_elsewhere(tx, sample) for sample in left))
