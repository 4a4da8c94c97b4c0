"""Scrubbing: removes the bytes of erased facts from a database's raw files, and checks that they are gone.

It needs no plan and no text, so one run can serve several erasures. The database lists the facts that await it.
"""

import asyncio
import time
from collections.abc import Sequence
from functools import partial

from cortex.base import resident
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.memory import erasure
from cortex.memory.activity.record import list_records
from cortex.memory.erasure import Sample
from cortex.ops.context import Context
from cortex.ops.erasure.report import ErasureOutcome
from cortex.ops.node_state import hub_state
from cortex.retrieval.index import full_text
from cortex.settings import Settings

RESIDENT_STOP_SECONDS = 3
# After a bulk erasure, the raw files are searched for only this many facts. Each search reads a whole file.
SAMPLED_FACTS = 8
# Erasing a user rewrites a database of up to this size if traces may remain. Other writers wait for the rewrite.
REWRITTEN_BYTES_MAX = 256 << 20
# The rows of `settings/state_files.py` that scrubbing deletes.
DELETED_FILES = ("vector graphs",)
_LOG_RETRY_SECONDS = 0.02


async def take_samples(ctx: Context, fact_ids: Sequence[str]) -> set[Sample]:
    """Sample the bytes that `scrub` will look for. Call this while the facts exist."""

    def read(tx: Tx) -> set[Sample]:
        if not ctx.caller.grant.is_user_view:
            sampled = fact_ids[:: len(fact_ids) // SAMPLED_FACTS + 1]
            return {sample for fact_id in sampled for sample in erasure.take_samples(tx, fact_id)}
        samples: set[Sample] = set()
        for fact_id in fact_ids:
            samples.update(erasure.take_samples(tx, fact_id), erasure.take_label_samples(tx, fact_id))
        return samples

    return await ctx.database.read(read)


async def scrub(ctx: Context, fact_ids: Sequence[str], samples: Sequence[Sample], outcome: ErasureOutcome) -> None:
    """Purge the raw files and search them for the samples. If nothing is left, record the facts as scrubbed."""
    is_purged = await purge_files(ctx)
    residue = await _count_residue(ctx, samples) if is_purged else 0
    if ctx.caller.grant.is_user_view and (residue or not is_purged):
        await finish_user_erasure(ctx)  # An application has nobody who reads notes and runs `cortex doctor`.
    elif not is_purged:
        outcome.gaps.add("log")
    elif residue:
        outcome.gaps.add("residue")
        outcome.residue += residue
    elif "activity" not in outcome.gaps:  # `doctor` retries that only for facts that await scrubbing
        await ctx.database.write(partial(erasure.mark_scrubbed, fact_ids=fact_ids, at=ctx.now()))


async def purge_files(ctx: Context) -> bool:
    """Delete the vector graphs, purge deleted text from the full-text index, and empty the write-ahead log.

    Return False if another process is reading the log, or if a graph cannot be deleted.
    """
    await asyncio.to_thread(_stop_resident, ctx.settings)
    dropped = await asyncio.to_thread(ctx.semantic_index.drop_sidecars)
    await ctx.database.write(_sweep_leftovers)
    return await _empty_log(ctx) and dropped


async def rewrite_database(ctx: Context, fact_ids: Sequence[str]) -> bool:
    """Scrub facts whose text is unknown by now, and so cannot be searched for. Return False if a reader prevents it."""
    if not await purge_files(ctx):
        return False
    await asyncio.to_thread(ctx.database.rewrite)
    if not await _empty_log(ctx):
        return False
    await ctx.database.write(partial(erasure.mark_scrubbed, fact_ids=fact_ids, at=ctx.now()))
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
    if not await rewrite_database(ctx, waiting):
        raise Unavailable(problem, f"when other processes have finished reading, {remedy}")


def clear_activity(settings: Settings, fact_ids: Sequence[str]) -> bool:
    """Remove erased facts from the activity records. Return False if a record cannot be changed."""
    try:
        for record in list_records(settings):
            record.remove_facts(fact_ids)
    except (OSError, Unavailable):
        return False
    return True


def _sweep_leftovers(tx: Tx) -> None:
    hub_state.drop_forgotten(tx)
    full_text.sweep_leftovers(tx)


async def _empty_log(ctx: Context) -> bool:
    """Empty the write-ahead log. A user's view keeps trying, because an application's other workers use the log too."""
    deadline = time.monotonic() + ctx.settings.busy_timeout_ms / 1_000
    while not await asyncio.to_thread(ctx.database.empty_log):
        if not ctx.caller.grant.is_user_view or time.monotonic() >= deadline:
            return False
        await asyncio.sleep(_LOG_RETRY_SECONDS)
    return True


def _stop_resident(settings: Settings) -> None:
    """Stop the resident process. It stores no facts, but their words may remain in its caches and freed memory."""
    try:
        resident.stop(settings.home, RESIDENT_STOP_SECONDS)
    except (OSError, Unavailable):  # Sockets are unavailable (a sandbox), or the process is hung or busy.
        resident.dismiss(settings.home)


async def _count_residue(ctx: Context, samples: Sequence[Sample]) -> int:
    scan = erasure.scan_unused_space if ctx.caller.grant.is_user_view else erasure.scan
    left = await asyncio.to_thread(scan, ctx.database.path, samples)
    return await ctx.database.read(lambda tx: sum(not erasure.is_stored_elsewhere(tx, sample) for sample in left))
