"""Permanently erases facts from the database, its indexes, its files on disk, and the vote receipts."""

import asyncio
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import ClassVar, Literal

from msgspec import Struct, structs

from cortex.base import resident
from cortex.base.plurals import format_count
from cortex.base.system.files import stat_or_none
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError, NotFound, Unavailable
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import HELD_BACK, MOVED
from cortex.memory import erasure, forgotten_lines, histories, lookup, marks, moves, slots, team, versions
from cortex.memory.activity.record import list_records
from cortex.memory.changes import bulk_erase
from cortex.memory.episodes.queries import find_citing_patterns
from cortex.memory.erasure_plan import ErasurePlan, plan_erasure
from cortex.memory.learned.messages import list_learned_ids
from cortex.memory.model import ForgetReceipt
from cortex.memory.state_records import HUB_INFO
from cortex.ops.context import Context
from cortex.ops.facts import erase_files, erasure_notes, holding_back
from cortex.ops.facts.commands import Erased, FactErased
from cortex.ops.journal import Command, read_ordering
from cortex.ops.node_state import hub_state
from cortex.ops.node_state.devices import explain_unconfirmed
from cortex.ops.operation import Order
from cortex.retrieval.index import full_text
from cortex.settings import Settings, kept_copies
from cortex.settings.project_detection import USER
from cortex.votes import log as logs
from cortex.votes.receipts.comparison import drop_reasons

# Facts erased per transaction. Other writers can run between batches.
ERASE_BATCH_FACTS = 250
RESIDENT_STOP_SECONDS = 3
# After a bulk erasure, the raw files are searched for only this many facts. Each search reads a whole file.
SAMPLED_FACTS = 8
# Erasing a user rewrites a database of up to this size if traces may remain. Other writers wait for the rewrite.
REWRITTEN_BYTES_MAX = 256 << 20
_LOG_RETRY_SECONDS = 0.02
_COPIES_NOTE = "Earlier backups, exports and copies still contain the text."
# When a project's erased facts were in the database.
_ERASED_PERIOD = (
    "SELECT min(t.ts), max(f.erased_at) FROM fact AS f CROSS JOIN transactions AS t ON t.subject = f.id"
    " WHERE f.project_id = (SELECT id FROM project WHERE name = ?) AND f.erased_at IS NOT NULL"
)
# Three erasures are not a `forget`: a device moves its `user` facts to its private database, a hub retracts and
# copies a fact whose erasure an admin chose to skip, and a hub holds back a device's import.
_WOULD_BE_FORGOTTEN = (
    "SELECT 1 FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?1"
    f" AND p.name <> '{USER}'"
    " AND NOT EXISTS (SELECT 1 FROM transactions WHERE subject = ?1 AND kind = 'retract' AND actor = 'hub')"
    f" AND NOT EXISTS (SELECT 1 FROM transactions WHERE subject = '{HELD_BACK}' || substr(?1, 9))"
)


class FactsErased(Command[None], frozen=True, kw_only=True, tag="facts_erased"):
    """The command that deletes the text, salt and index rows of several facts."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        bulk_erase.erase_facts(tx, log, self.fact_ids)


class VersionsEnded(Command[None], frozen=True, kw_only=True, tag="versions_ended"):
    """The command that ends earlier versions, so that they do not become the value of their key again."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for fact_id in self.fact_ids:
            versions.end_version(tx, log, fact_id)


class ErasuresNamed(Command[None], frozen=True, kw_only=True, tag="erasures_named"):
    """The command that tells a hub to extend an erasure to copies that were moved to other projects."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        moves.mark_erased_by_name(tx, log, self.fact_ids)


class ErasureCleanup(Struct, frozen=True):
    """The result of removing erased facts from the raw files. The fields are those of ForgetReceipt."""

    state: Literal["erased", "scrubbed"]
    residue: int
    note: str
    confirmed: list[str] = []
    unconfirmed: list[str] = []
    reasons_left: bool = False


async def make_plan(ctx: Context, fact_ids: Sequence[str], *, follows_moves: bool = False) -> ErasurePlan:
    """Find the facts to erase with these, and the independent facts in either database that have their text."""

    def read(tx: Tx) -> ErasurePlan:
        moved = moves.list_copies(tx, fact_ids, ctx.reach, onward=True) if follows_moves else []
        plan = plan_erasure(tx, [*fact_ids, *moved], ctx.reach, ctx.now())
        spared = moves.map_spared(tx, plan.erased)
        visible = [one for one, project in spared.items() if ctx.reach.includes(project)]
        plan = plan._replace(follows_moves=follows_moves, spared=visible, has_hidden_spared=len(visible) < len(spared))
        patterns = find_citing_patterns(tx, plan.erased, ctx.reach) if plan.copies else []
        plan = plan._replace(copies=[one for one in plan.copies if one not in patterns])
        try:
            with holding_back.open_counterpart(ctx) as other:
                copies = [] if other is None else plan.text.find_facts(other, ctx.reach, set(plan.erased))
        except CortexError as error:  # Damage to one database must not prevent an erasure in the other.
            return plan._replace(unchecked=f"The other database could not be searched for the text: {error.message}")
        return plan._replace(copies=[*plan.copies, *copies])

    return await ctx.database.read(read)


async def find_remaining_version(ctx: Context, name: str) -> str | None:
    """Return a version that is left of an erased fact, because `forget` was interrupted or ran in an older Cortex."""

    def read(tx: Tx) -> list[str]:
        fact_id = lookup.resolve(tx, name, ctx.reach, forgotten=True)
        return histories.list_versions(tx, fact_id) or moves.list_copies(tx, [fact_id], ctx.reach, onward=True)

    return next(reversed(await ctx.database.read(read)), None)


async def erase_fact(ctx: Context, fact_id: str, *, follows_moves: bool = True) -> ForgetReceipt:
    """Erase a fact and its other versions."""
    plan = await make_plan(ctx, [fact_id], follows_moves=follows_moves)
    patterns = await ctx.database.read(lambda tx: find_citing_patterns(tx, plan.erased, ctx.reach))
    remarks = await _list_remarks(ctx, plan.erased, patterns)
    samples = await _prepare_erasure(ctx, [*patterns, *plan.erased])
    await _end_versions(ctx, plan.shadowed)
    await _mark_for_peers(ctx, plan, [fact_id])
    # Patterns quote the episode. Erase them first, because they can be found only through the episode.
    await _erase_batches(ctx, patterns)
    results = await _erase_singly(ctx, plan.erased)
    if not results:
        raise NotFound(f"no such fact: {fact_id}", "it may have been forgotten already")
    results |= await erase_remaining(ctx, [fact_id], follows_moves=follows_moves)
    plan = plan._replace(erased=list(results))
    cleanup = await _clean_up(ctx, [*patterns, *results], samples)
    cleanup = await _confirm_erasures(ctx, await _check_copies(ctx, cleanup, plan, [fact_id]), remarks)
    named = results.get(fact_id, results[plan.erased[-1]])
    return ForgetReceipt(
        id=fact_id,
        erased_at=named.at,
        revisions=sum(one.revisions for one in results.values()),
        entry=named.entry,
        erased=plan.erased,
        kept=plan.kept,
        copies=plan.copies,
        files=plan.files,
        **structs.asdict(cleanup),
    )


async def erase_facts(ctx: Context, plan: ErasurePlan, selected: Sequence[str]) -> ErasureCleanup:
    """Erase facts in batches, then clean the raw files once. If interrupted, the remaining facts stay intact."""
    patterns = await ctx.database.read(lambda tx: find_citing_patterns(tx, plan.erased, ctx.reach))
    remarks = await _list_remarks(ctx, plan.erased, patterns)
    fact_ids = [*patterns, *plan.erased]
    samples = await _prepare_erasure(ctx, fact_ids)
    await _end_versions(ctx, plan.shadowed)
    await _mark_for_peers(ctx, plan, selected)
    await _erase_batches(ctx, fact_ids)
    fact_ids += await erase_remaining(ctx, selected, follows_moves=plan.follows_moves)
    cleanup = await _clean_up(ctx, fact_ids, samples)
    return await _confirm_erasures(ctx, await _check_copies(ctx, cleanup, plan, selected), remarks)


async def _mark_for_peers(ctx: Context, plan: ErasurePlan, selected: Sequence[str]) -> None:
    """Mark an erasure that follows moves, because a peer may have moved a fact since the last sync."""

    def is_synced(tx: Tx) -> bool:
        return hub_state.has_peers(tx) or HUB_INFO.read(tx) is not None or read_ordering(tx) != "local"

    if not (plan.follows_moves and await ctx.database.read(is_synced)):
        return
    for start in range(0, len(selected), ERASE_BATCH_FACTS):
        batch = tuple(selected[start : start + ERASE_BATCH_FACTS])
        await ctx.journal.commit(ErasuresNamed(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))


def would_be_forgotten(tx: Tx, fact_id: str) -> bool:
    """Check whether a peer's erasure of this fact would be a `forget`."""
    return query_value(tx, _WOULD_BE_FORGOTTEN, (fact_id,)) is not None


def is_forgotten(tx: Tx, fact_id: str) -> bool:
    return query_value(tx, f"{_WOULD_BE_FORGOTTEN} AND f.erased_at IS NOT NULL", (fact_id,)) is not None


async def remove_versions(ctx: Context, erased: Sequence[str], ended: Sequence[str]) -> int:
    """Erase some versions of a forgotten statement and end others. Return the number erased."""
    await _end_versions(ctx, ended)
    if erased:
        await _prepare_erasure(ctx, erased)
    return len(await _erase_singly(ctx, erased))


async def complete_removals(ctx: Context, fact_ids: Collection[str]) -> int:
    """Apply a peer's erasures and retractions to the rest of their histories. Return the number of facts erased.

    An older device knows no histories, and another device may have imported an edit before it heard of the erasure.
    A device leaves this to its hub, since its API key may not allow the change.
    """
    if not fact_ids or stat_or_none(ctx.settings.hub_file) is not None:
        return 0
    forgotten = await ctx.database.read(lambda tx: [one for one in fact_ids if is_forgotten(tx, one)])
    erased = await erase_remaining(ctx, forgotten)
    await _end_versions(ctx, await ctx.database.read(partial(versions.list_revived, fact_ids=fact_ids, now=ctx.now())))
    return len(erased)


async def erase_remaining(ctx: Context, fact_ids: Sequence[str], *, follows_moves: bool = False) -> dict[str, Erased]:
    """Erase what is left of the histories of erased facts, such as an edit that another process just imported."""

    def read(tx: Tx) -> list[str]:
        ids = histories.collect_ids(tx, [*fact_ids, *list_learned_ids(tx, fact_ids)], with_former_names=True)
        if marks.is_in_use(tx, MOVED):
            originals = moves.collect_ids(tx, fact_ids, onward=False)
            named = [one for one in (*fact_ids, *originals) if follows_moves or moves.was_erased_by_name(tx, one)]
            ids += originals + moves.collect_ids(tx, named, onward=True)
        return sorted(one for one in set(ids) if query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ?", (one,)))

    if remaining := await ctx.database.read(read):
        await _prepare_erasure(ctx, remaining)
    return await _erase_singly(ctx, remaining)


async def _erase_singly(ctx: Context, fact_ids: Sequence[str]) -> dict[str, Erased]:
    """Erase one statement's versions in a command each. A hub of any version would take a batch for a bulk removal."""
    results = {}
    for fact_id in fact_ids:
        with suppress(NotFound):  # another process erased it first
            results[fact_id] = await ctx.journal.commit(
                FactErased(actor=ctx.caller.actor, at=ctx.now(), fact_id=fact_id)
            )
    return results


async def _erase_batches(ctx: Context, fact_ids: Sequence[str]) -> None:
    for start in range(0, len(fact_ids), ERASE_BATCH_FACTS):
        batch = tuple(fact_ids[start : start + ERASE_BATCH_FACTS])
        await ctx.journal.commit(FactsErased(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))
        ctx.progress(start + len(batch), len(fact_ids), "erasing")


async def _end_versions(ctx: Context, fact_ids: Sequence[str]) -> None:
    for start in range(0, len(fact_ids), ERASE_BATCH_FACTS):
        batch = tuple(fact_ids[start : start + ERASE_BATCH_FACTS])
        await ctx.journal.commit(VersionsEnded(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))


async def _check_copies(
    ctx: Context, cleanup: ErasureCleanup, plan: ErasurePlan, selected: Sequence[str]
) -> ErasureCleanup:
    """Clean the other live files and name every known copy of the text. A file with a copy prevents `scrubbed`."""
    notes = erasure_notes.describe_plan(plan, selected)
    holders = await ctx.database.read(lambda tx: [slots.find_current_id(tx, *key, ctx.now()) for key in plan.keys])
    if revived := [one for one in holders if one is not None]:
        notes.append(f"An earlier value of the same key is current again: {erasure_notes.format_ids(revived)}")
    is_local = ctx.caller.grant.is_owner
    traces = [plan.unchecked] if plan.unchecked else []
    if plan.former_places:
        traces.append(erasure_notes.describe_former_places(plan.former_places))
    if is_local:
        left = await asyncio.to_thread(erase_files.clean_files, ctx.settings, plan.text, plan.projects)
        traces += erasure_notes.describe_files(left)
    copies = await asyncio.to_thread(kept_copies.list_kept_copies, ctx.settings)
    if copies := [one for one in copies if one.made_at is None or one.made_at >= plan.first_recorded_at]:
        traces.append(erasure_notes.describe_kept_copies(copies, is_local=is_local))
    return structs.replace(
        cleanup,
        state="erased" if traces else cleanup.state,
        note=". ".join([*notes, *traces, cleanup.note]),
    )


async def scrub_erased(ctx: Context, samples: Sequence[erasure.Sample] = ()) -> ErasureCleanup:
    """Clean caches, receipts and the raw files after an erasure that was not a local `forget`."""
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
    if ctx.caller.grant.is_user_view:
        return await ctx.database.read(partial(_sample_all, fact_ids=fact_ids))
    sampled = fact_ids[:: len(fact_ids) // SAMPLED_FACTS + 1]
    return await ctx.database.read(lambda tx: tuple(one for fact in sampled for one in erasure.take_samples(tx, fact)))


def _sample_all(tx: Tx, fact_ids: Sequence[str]) -> tuple[erasure.Sample, ...]:
    samples: set[erasure.Sample] = set()
    for fact_id in fact_ids:
        samples.update(erasure.take_samples(tx, fact_id), erasure.take_label_samples(tx, fact_id))
    return tuple(samples)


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
    if ctx.caller.grant.is_user_view and (residue or not emptied):
        await finish_user_erasure(ctx)  # An application has nobody who reads notes and runs `cortex doctor`.
        emptied = True
        residue = 0
    if not emptied:
        problems.append("A reader is using the write-ahead log: when it is done, run `cortex doctor` to finish erasing")
    elif residue:
        problems.append("Traces were found in the raw files: `cortex doctor` rewrites the database without them")
    elif is_unrecorded:
        at = ctx.now()
        await ctx.database.write(lambda tx: erasure.mark_scrubbed(tx, fact_ids, at))
    note = ". ".join([*problems, _COPIES_NOTE])
    is_scrubbed = emptied and is_unrecorded and not residue
    return ErasureCleanup("scrubbed" if is_scrubbed else "erased", residue, note, reasons_left=reasons_left)


async def _drop_reasons(ctx: Context, fact_ids: Sequence[str]) -> list[str]:
    """Remove the reasons of votes on these facts from the local receipts. Return any problems."""
    votes, hub = await ctx.database.read(lambda tx: (logs.read_state(tx), HUB_INFO.read(tx)))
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
    return await _empty_log(ctx) and dropped


async def _empty_log(ctx: Context) -> bool:
    """Empty the write-ahead log. A user's view keeps trying, because an application's other workers use the log too."""
    deadline = time.monotonic() + ctx.settings.busy_timeout_ms / 1_000
    while not await asyncio.to_thread(ctx.database.empty_log):
        if not ctx.caller.grant.is_user_view or time.monotonic() >= deadline:
            return False
        await asyncio.sleep(_LOG_RETRY_SECONDS)
    return True


async def finish_user_erasure(ctx: Context) -> None:
    """Remove the traces that any erasure of the calling user's facts may have left, or raise Unavailable."""
    waiting = await ctx.database.read(partial(erasure.list_unscrubbed_in, project=ctx.caller.project))
    if not waiting:
        return
    problem = "the facts are deleted, but traces of them may remain in the database's files"
    remedy = "run `cortex doctor`, or repeat the call if it was `erase()`"
    if not await asyncio.to_thread(clear_activity, ctx.settings, waiting):
        raise Unavailable(problem, f"make the folder that ends in .activity writable, then {remedy}")
    if ctx.database.path.stat().st_size > REWRITTEN_BYTES_MAX:
        raise Unavailable(problem, "run `cortex doctor`, which rewrites the database without them")
    if await scrub(ctx):
        await asyncio.to_thread(ctx.database.rewrite)
        if await _empty_log(ctx):
            await ctx.database.write(partial(erasure.mark_scrubbed, fact_ids=waiting, at=ctx.now()))
            return
    raise Unavailable(problem, f"when other processes have finished reading, {remedy}")


async def report_earlier_erasure(ctx: Context) -> ErasureCleanup | None:
    """Name the backups and machines that may still have the calling user's erased facts."""
    stored_at, erased_at = await ctx.database.read(lambda tx: tx.execute(_ERASED_PERIOD, (ctx.caller.project,)).get)
    if erased_at is None:
        return None
    cleanup = ErasureCleanup("scrubbed", 0, _COPIES_NOTE)
    remarks = []
    copies = await asyncio.to_thread(kept_copies.list_kept_copies, ctx.settings)
    if copies := [one for one in copies if one.made_at is None or stored_at <= one.made_at <= erased_at]:
        cleanup = structs.replace(cleanup, state="erased")
        remarks.append(erasure_notes.describe_kept_copies(copies, is_local=False))
    return await _confirm_erasures(ctx, cleanup, remarks)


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
    scan = erasure.scan_unused_space if ctx.caller.grant.is_user_view else erasure.scan
    left = await asyncio.to_thread(scan, ctx.database.path, samples)
    return await ctx.database.read(lambda tx: sum(not erasure.is_stored_elsewhere(tx, sample) for sample in left))
