"""Permanently erases facts from the database, its indexes, its files on disk, and the vote receipts."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import ClassVar, Literal

from msgspec import Struct, structs

from cortex.base import resident
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.ledger.chain import LogAppender
from cortex.memory import erasure, forgotten_lines, team
from cortex.memory.activity.record import list_records
from cortex.memory.changes import bulk_erase
from cortex.memory.episodes.queries import find_citing_patterns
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

# Facts erased per transaction. Other writers can run between batches.
ERASE_BATCH_FACTS = 250
RESIDENT_STOP_SECONDS = 3
# After a bulk erasure, the raw files are searched for only this many facts. Each search reads a whole file.
SAMPLED_FACTS = 8


class FactsErased(Command[None], frozen=True, kw_only=True, tag="facts_erased"):
    """The command that deletes the text, salt and index rows of several facts."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        bulk_erase.erase_facts(tx, log, self.fact_ids)


class ErasureCleanup(Struct, frozen=True):
    """The result of removing erased facts from the raw files. The fields are those of ForgetReceipt."""

    state: Literal["erased", "scrubbed"]
    residue: int
    note: str
    confirmed: list[str] = []
    unconfirmed: list[str] = []
    reasons_left: bool = False


async def erase_fact(ctx: Context, fact_id: str) -> ForgetReceipt:
    patterns = await ctx.database.read(lambda tx: find_citing_patterns(tx, [fact_id], ctx.reach))
    remarks = await _list_remarks(ctx, [fact_id], patterns)
    samples = await _prepare_erasure(ctx, [*patterns, fact_id])
    if patterns:  # Patterns quote the episode. Erase them first, because they can be found only through the episode.
        await ctx.journal.commit(FactsErased(actor=ctx.caller.actor, at=ctx.now(), fact_ids=tuple(patterns)))
    erased = await ctx.journal.commit(FactErased(actor=ctx.caller.actor, at=ctx.now(), fact_id=fact_id))
    cleanup = await _confirm_erasures(ctx, await _clean_up(ctx, [*patterns, fact_id], samples), remarks)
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
        reasons_left=cleanup.reasons_left,
    )


async def erase_facts(ctx: Context, fact_ids: Sequence[str]) -> ErasureCleanup:
    """Erase facts in batches, then clean the raw files once. If interrupted, the remaining facts stay intact."""
    patterns = await ctx.database.read(lambda tx: find_citing_patterns(tx, fact_ids, ctx.reach))
    remarks = await _list_remarks(ctx, fact_ids, patterns)
    fact_ids = [*patterns, *fact_ids]
    samples = await _prepare_erasure(ctx, fact_ids)
    for start in range(0, len(fact_ids), ERASE_BATCH_FACTS):
        batch = tuple(fact_ids[start : start + ERASE_BATCH_FACTS])
        await ctx.journal.commit(FactsErased(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))
        ctx.progress(start + len(batch), len(fact_ids), "erasing")
    return await _confirm_erasures(ctx, await _clean_up(ctx, fact_ids, samples), remarks)


async def scrub_erased(ctx: Context, samples: Sequence[erasure.Sample] = ()) -> ErasureCleanup:
    """Clean caches, receipts and the raw files after receiving erasures from another node."""
    return await _clean_up(ctx, await ctx.database.read(erasure.list_unscrubbed), tuple(samples))


async def _list_remarks(ctx: Context, fact_ids: Sequence[str], patterns: Sequence[str]) -> list[str]:
    """Describe what else the erasure covers, and what it cannot reach. Call this while the facts still exist."""
    remarks = []
    if patterns:
        remarks.append(
            f"Also erased: {format_count(len(patterns), 'pattern')} derived from it; see `cortex pattern draw`"
        )
    if await ctx.database.read(lambda tx: any(team.is_team_fact(tx, fact_id) for fact_id in fact_ids)):
        remarks.append(f"The text was shared in {team.TEAM_FOLDER}, so delete its file too; {team.HISTORY_NOTE}")
    return remarks


async def _confirm_erasures(ctx: Context, cleanup: ErasureCleanup, remarks: Sequence[str]) -> ErasureCleanup:
    """Send the erasures to the other nodes now and report which nodes confirmed. A hub cannot contact its devices."""
    peers = await ctx.sync.confirm_changes()
    devices = await ctx.database.read(hub_state.list_devices)
    unconfirmed = [*peers.unconfirmed, *devices]
    notes = [f"Confirmed by {', '.join(peers.confirmed)}"] if peers.confirmed else []
    if unconfirmed:
        notes += await ctx.database.read(lambda tx: explain_unconfirmed(tx, peers.unconfirmed, ctx.now()))
    note = ". ".join([*notes, *remarks, cleanup.note])
    return structs.replace(cleanup, note=note, confirmed=peers.confirmed, unconfirmed=unconfirmed)


async def _prepare_erasure(ctx: Context, fact_ids: Sequence[str]) -> tuple[erasure.Sample, ...]:
    # Drop the vote reasons first. After a crash, the facts then still exist and `forget` can be repeated.
    await _drop_reasons(ctx, fact_ids)
    for start in range(0, len(fact_ids), ERASE_BATCH_FACTS):
        batch = fact_ids[start : start + ERASE_BATCH_FACTS]
        await ctx.database.write(partial(forgotten_lines.mark_forgotten, key=ctx.node_key, fact_ids=batch))
    sampled = fact_ids[:: len(fact_ids) // SAMPLED_FACTS + 1]
    return await ctx.database.read(lambda tx: tuple(one for fact in sampled for one in erasure.take_samples(tx, fact)))


async def _clean_up(ctx: Context, fact_ids: Sequence[str], samples: tuple[erasure.Sample, ...]) -> ErasureCleanup:
    # Drop the reasons again, because a vote may have arrived in between. Erased facts accept no more votes.
    problems = await _drop_reasons(ctx, fact_ids)
    reasons_left = bool(problems)
    ctx.answers.clear()
    if await ctx.answers.evict() is False:
        # The cached text is unreadable, because the secret that encrypted it has been replaced.
        problems.append("Redis could not be reached: its cached copy of the text is unreadable and will expire")
    ctx.semantic_index.on_forget()
    await ctx.database.read(ctx.semantic_index.purge)
    is_unrecorded = await asyncio.to_thread(clear_activity, ctx.settings, fact_ids)
    if not is_unrecorded:
        problems.append(
            "The activity record could not be updated and still has the fact ids: `cortex doctor` tries again"
        )
    emptied = await scrub(ctx)
    residue = await _count_residue(ctx, samples) if emptied else 0
    if not emptied:
        problems.append("A reader is using the write-ahead log: when it is done, run `cortex doctor` to finish erasing")
    elif residue:
        problems.append("Traces were found in the raw files: `cortex doctor` rewrites the database without them")
    elif is_unrecorded:
        at = ctx.now()
        await ctx.database.write(lambda tx: erasure.mark_scrubbed(tx, fact_ids, at))
    note = ". ".join([*problems, "Earlier backups, exports and copies still contain the text."])
    is_scrubbed = emptied and is_unrecorded and not residue
    return ErasureCleanup("scrubbed" if is_scrubbed else "erased", residue, note, reasons_left=reasons_left)


async def _drop_reasons(ctx: Context, fact_ids: Sequence[str]) -> list[str]:
    """Remove the reasons of votes on these facts from the local receipts. Return any problems."""
    votes, hub = await ctx.database.read(lambda tx: (logs.read_state(tx), hub_state.read_info(tx)))
    problems: list[str] = []
    for origin in filter(None, {votes.origin if votes else None, hub.votes_log if hub else None}):
        problems += await asyncio.to_thread(drop_reasons, ctx.settings.home, origin, *fact_ids)
    return problems


def clear_activity(settings: Settings, fact_ids: Sequence[str]) -> bool:
    """Remove erased facts from the activity records. Return False if a record cannot be changed."""
    try:
        for record in list_records(settings):
            record.remove_facts(fact_ids)
    except (OSError, Unavailable):
        return False
    return True


async def scrub(ctx: Context) -> bool:
    """Delete the vector graphs, purge deleted text from the full-text index, and empty the write-ahead log.

    Return False if another process is reading the log, or if a graph cannot be deleted.
    """
    await asyncio.to_thread(_stop_resident, ctx.settings)
    dropped = await asyncio.to_thread(ctx.semantic_index.drop_sidecars)
    await ctx.database.write(_sweep_leftovers)
    return await asyncio.to_thread(ctx.database.empty_log) and dropped


def _stop_resident(settings: Settings) -> None:
    """Stop the resident process. It stores no facts, but their words may remain in its caches and freed memory."""
    try:
        resident.stop(settings.home, RESIDENT_STOP_SECONDS)
    except (OSError, Unavailable):  # Sockets are unavailable (a sandbox), or the process is hung or busy.
        resident.dismiss(settings.home)


def _sweep_leftovers(tx: Tx) -> None:
    hub_state.drop_forgotten(tx)
    full_text.sweep_leftovers(tx)


async def _count_residue(ctx: Context, samples: tuple[erasure.Sample, ...]) -> int:
    left = await asyncio.to_thread(erasure.scan, ctx.database.path, samples)
    return await ctx.database.read(lambda tx: sum(not erasure.is_stored_elsewhere(tx, sample) for sample in left))
