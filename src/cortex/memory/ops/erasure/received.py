"""Completes erasures that no local `forget` planned: those of a peer or a server, and those of a share or move."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from cortex.base.request_base import Run
from cortex.base.system.files import stat_or_none
from cortex.db.connect import Tx
from cortex.errors import CortexError, Forbidden, NotFound
from cortex.memory.erasure import erasure, withdrawal_records
from cortex.memory.erasure.erasure import is_forgotten
from cortex.memory.ops.erasure import commands, places
from cortex.memory.ops.erasure.plan import Erasure
from cortex.memory.ops.erasure.report import ErasureOutcome, describe_moved_source
from cortex.memory.ops.erasure.stores import LocalStore, Stores
from cortex.memory.ops.facts.hiding import hide_sources
from cortex.memory.ops.facts.read import ReadHistory
from cortex.memory.state_records import DEVICES
from cortex.memory.versions import histories, moves, versions
from cortex.ops.context import Context
from cortex.sessions.learned.messages import list_outdated_ids
from cortex.sessions.learned.source_messages import list_deleted_elsewhere


async def scrub_erased(ctx: Context) -> ErasureOutcome:
    """Clean the places that need only ids, then scrub all facts of a database that await it."""
    waiting = await ctx.database.read(erasure.list_unscrubbed)
    pending = Erasure(Stores(ctx.settings, LocalStore(ctx, waiting, is_changed=True)))
    await places.apply(pending, [place for place in places.PLACES if place.by_id])
    return pending.outcome


async def erase_move_sources(ctx: Context, fact_ids: Sequence[str]) -> list[str]:
    """Erase the versions that a fact had before it was moved. Return notes on where their text may remain.

    The statement lives on, so its links and quotes stay, and the raw files are not searched for its text.
    """
    marking = commands.MoveSourcesMarked(actor=ctx.caller.actor, at=ctx.now(), fact_ids=tuple(fact_ids))
    await ctx.journal.commit(marking)
    await remove_versions(ctx, fact_ids, ())
    outcome = await scrub_erased(ctx)
    await places.tell_peers(ctx, outcome)
    if outcome.hub_refusal is not None:
        raise Forbidden(f"the hub refuses this device's sync: {outcome.hub_refusal}", "see `cortex hub status`")
    return list(describe_moved_source(outcome))


async def settle(ctx: Context, *, after: int | None = None) -> None:
    """Erase what the withdrawal records after a position cover. By default, those that no call has completed.

    `ctx` is that of the shared database. With that of the private one, only that database is cleaned.
    """
    stores = Stores(ctx.settings, LocalStore(ctx))
    if ctx.settings.is_private_file:
        stores.private = stores.local[0]
    elif ctx.private.exists():
        stores.private = LocalStore(await ctx.private.open())
    await places.apply(Erasure(stores, settles_after=after))


async def settle_synced(ctx: Context) -> None:
    """Settle after a sync erased facts, because one may be a shared lesson or learned fact of this user."""
    private = await ctx.private.open()

    def select_forgotten(tx: Tx, fact_ids: list[str]) -> list[str]:
        return [one for one in fact_ids if is_forgotten(tx, one) and not moves.is_erased_source(tx, one)]

    shared_ids = await private.database.read(list_hashed_shares)
    for shared_id in await ctx.database.read(partial(select_forgotten, fact_ids=shared_ids)):
        await commands.close_share(private, shared_id)
    await settle(ctx)


def list_hashed_shares(tx: Tx) -> list[str]:
    """List the shared facts whose private versions have left the hashes of their lines."""
    rows = tx.execute("SELECT DISTINCT fact_id FROM forgotten_part").fetchall()
    return list(filter(None, {histories.find_shared_id(tx, str(fact_id)) for (fact_id,) in rows}))


async def remove_versions(ctx: Context, erased: Sequence[str], ended: Sequence[str]) -> int:
    """Erase some versions of a forgotten statement and end others. Return the number erased."""
    await commands.end_versions(ctx, ended)
    if erased:
        await commands.prepare(ctx, erased)
    return len(await commands.erase_singly(ctx, erased))


async def complete_removals(ctx: Context, fact_ids: Collection[str]) -> int:
    """Apply a peer's erasures and retractions to the rest of their histories. Return the number of facts erased.

    Another device may have imported an edit before it heard of the erasure.
    A device leaves this to its hub, since its API key may not allow the change.
    """
    if not fact_ids or stat_or_none(ctx.settings.hub_file) is not None:
        return 0

    def list_forgotten(tx: Tx) -> list[str]:
        # Wait for the `erase` entry. A mark that limits the erasure to one version may still arrive before it.
        awaited = {fact_id for (fact_id,) in tx.execute("SELECT fact_id FROM awaited_erase")}
        gone = [one for one in fact_ids if one not in awaited and is_forgotten(tx, one)]
        return [one for one in gone if not moves.is_erased_source(tx, one)]

    forgotten = await ctx.database.read(list_forgotten)
    original = await ctx.database.read(partial(erasure.select_with_original_erasure, fact_ids=forgotten))
    erased = await commands.erase_remaining(ctx, original)
    if adopted := sorted(set(forgotten).difference(original)):
        # An ordinary entry for another version would make the peers erase the facts that were learned from it.
        adopter = replace(ctx, caller=replace(ctx.caller, actor=erasure.ADOPTING_ACTOR))
        erased |= await commands.erase_remaining(adopter, adopted)
    await commands.end_versions(
        ctx, await ctx.database.read(partial(versions.list_revived, fact_ids=fact_ids, now=ctx.now()))
    )
    if copies := await ctx.database.read(partial(_list_missed_copies, fact_ids=fact_ids)):
        await ctx.journal.commit(commands.MovedCopiesRetracted(actor=ctx.caller.actor, at=ctx.now(), fact_ids=copies))
    if outdated := await ctx.database.read(lambda tx: list_outdated_ids(tx, erasure.select_unerased(tx, fact_ids))):
        withdrawal = commands.OutdatedFactsWithdrawn(actor=ctx.caller.actor, at=ctx.now(), fact_ids=tuple(outdated))
        await ctx.journal.commit(withdrawal)
    await hide_sources(ctx, await ctx.database.read(partial(list_deleted_elsewhere, synced_ids=fact_ids)))
    return len(erased)


def _list_missed_copies(tx: Tx, fact_ids: Collection[str]) -> tuple[str, ...]:
    skipped = {(entry.origin, entry.idx) for device in DEVICES.read_all(tx).values() for entry in device.skipped}
    return tuple(copy_id for fact_id in sorted(fact_ids) for copy_id in moves.list_missed_copies(tx, fact_id, skipped))


async def check_shares(ctx: Context, ask: Run) -> None:
    """Ask a server which shared facts were forgotten, so that no edit or episode keeps their text."""
    shared_ids = await ctx.database.read(list_hashed_shares)
    try:
        current = await _find_current(ask, shared_ids)
    except CortexError:  # Private imports work while the server is down.
        return
    for shared_id in set(shared_ids) - current:
        try:
            await ask(ReadHistory(id=shared_id))
        except NotFound as error:
            if error.reason == "forgotten":  # rather than unknown to this server or API key
                await commands.close_share(ctx, shared_id)
        except CortexError:
            break
    if await ctx.database.read(lambda tx: withdrawal_records.read_position(tx) > withdrawal_records.read_settled(tx)):
        await settle(ctx)


async def _find_current(ask: Run, fact_ids: list[str]) -> set[str]:
    """Ask a server in bulk which facts are current, because reading their histories takes a request each."""
    from cortex.sessions.ops.activity.model import (  # `forget` does not need it
        LOOKUPS_MAX,
        LookUpToldFacts,
        ToldRevision,
    )

    current: set[str] = set()
    for start in range(0, len(fact_ids), LOOKUPS_MAX):
        revisions = [ToldRevision(id=fact_id) for fact_id in fact_ids[start : start + LOOKUPS_MAX]]
        result = await ask(LookUpToldFacts(revisions=revisions))
        current.update(fact.id for fact in result.facts if fact and fact.state in ("current", "revised"))
    return current
