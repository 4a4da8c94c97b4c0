"""Scrubbing: removes the bytes of erased facts from a database's raw files, and checks that they are gone.

The database lists the facts that await it. A sweep needs no plan and no text, so one serves them all. It runs at the
end of an erasure, or later if that erasure did not wait (`sweeper.py`). Processes take turns through a file lock.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import batched
from typing import Literal
from weakref import WeakKeyDictionary

from cortex.base import resident
from cortex.base.system.file_lock import try_optional_lock
from cortex.db import litestream, separators
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.memory.erasure import erasure
from cortex.memory.erasure.erasure import Sample
from cortex.memory.ops.erasure.report import ErasureOutcome
from cortex.ops.context import Context
from cortex.sessions.activity.record import list_records
from cortex.settings import Settings
from cortex.sync.state import hub_state

RESIDENT_STOP_SECONDS = 3
# After a bulk erasure, the raw files are searched for only this many facts. Each search reads a whole file.
SAMPLED_FACTS = 8
# The time that an erasure waits for another process's sweep.
SWEEP_WAIT_SECONDS = 300
# The time that a sweep waits for a reader before it raises. A reader that takes longer may never leave.
READER_WAIT_SECONDS = 5
# Rows changed per transaction. Other writers can run between batches.
SWEEP_BATCH_ROWS = 2_000
# The rows of `settings/state_files.py` that scrubbing deletes.
DELETED_FILES = ("vector graphs",)
_LOCK_POLL_SECONDS = 0.02

type SweepGap = Literal["log", "replica", "activity"]
_REMEDIES = {
    "log": "wait until other processes have finished reading",
    "activity": "make the folder that ends in .activity writable",
}
# The facts of the last sweep of each database, if a reader stopped it.
_blocked: WeakKeyDictionary[Database, Sequence[str]] = WeakKeyDictionary()


async def take_samples(ctx: Context, fact_ids: Sequence[str]) -> set[Sample]:
    """Sample the bytes that `scrub` will look for. Call this while the facts exist."""
    if ctx.caller.grant.is_user_view:  # The search would read all other users' text.
        return set()
    sampled = fact_ids[:: len(fact_ids) // SAMPLED_FACTS + 1]
    return await ctx.database.read(
        lambda tx: {sample for fact_id in sampled for sample in erasure.take_samples(tx, fact_id)}
    )


async def scrub(ctx: Context, fact_ids: Sequence[str], samples: Sequence[Sample], outcome: ErasureOutcome) -> None:
    """Remove an erasure's traces, and search the raw files for the samples as a check."""
    if ctx.caller.grant.is_user_view:  # An application has nobody who reads notes and runs `cortex doctor`.
        outcome.unscrubbed += await sweep_or_raise(ctx)
    elif "activity" not in outcome.gaps and await _scrub_without_sweep(ctx, fact_ids, samples):
        await ctx.database.write(partial(erasure.mark_scrubbed, fact_ids=fact_ids, at=ctx.now()))
    elif gap := await sweep(ctx, fact_ids):
        outcome.gaps.add(gap)
        outcome.unscrubbed += len(fact_ids)
    elif residue := await _count_residue(ctx, samples):
        outcome.gaps.add("residue")
        outcome.residue += residue


async def _scrub_without_sweep(ctx: Context, fact_ids: Sequence[str], samples: Sequence[Sample]) -> bool:
    """Return whether emptying the log was enough, as it usually is. Only the samples of all waiting facts can tell."""
    if not samples or len(fact_ids) >= SAMPLED_FACTS or not set(fact_ids).issuperset(await list_waiting(ctx)):
        return False
    is_purged = await _purge_indexes(ctx) and await asyncio.to_thread(ctx.database.empty_log)
    return is_purged and not await _count_residue(ctx, samples)


async def sweep(ctx: Context, fact_ids: Sequence[str], *, retries: bool = False) -> SweepGap | None:
    """Scrub all facts that await it, unless another sweep covers `fact_ids` first. Return the obstacle, if any."""
    async with _take_turn(ctx, SWEEP_WAIT_SECONDS) as has_turn:
        waiting = await ctx.database.read(erasure.list_unscrubbed)
        if fact_ids and set(fact_ids).isdisjoint(waiting):
            return None
        return await _sweep_facts(ctx, waiting, retries=retries) if has_turn else "log"


async def sweep_or_raise(ctx: Context) -> int:
    """Finish all erasures, or in a user's view those of that user. Raise Unavailable if traces may remain.

    If Litestream is the obstacle, repeating the call would not help, so return the number of facts that still wait.
    """
    waiting = await list_waiting(ctx)
    if not waiting or (gap := await sweep(ctx, waiting, retries=True)) is None:
        return 0
    _raise_for_gap(gap)
    return len(waiting)


async def sweep_unless_running(ctx: Context) -> None:
    async with _take_turn(ctx, 0) as has_turn:
        if has_turn and (waiting := await ctx.database.read(erasure.list_unscrubbed)):
            _raise_for_gap(await _sweep_facts(ctx, waiting, retries=True))


async def list_waiting(ctx: Context) -> list[str]:
    if ctx.caller.grant.is_user_view:
        return await ctx.database.read(partial(erasure.list_unscrubbed_in, project=ctx.caller.project))
    return await ctx.database.read(erasure.list_unscrubbed)


async def _sweep_facts(ctx: Context, waiting: Sequence[str], *, retries: bool) -> SweepGap | None:
    """Scrub the files. The facts were listed beforehand, because one that is erased meanwhile needs the next sweep."""
    database = ctx.database
    is_replicated = await database.read(litestream.is_replicated)
    # A reader may stay for good. Deleting the vector graphs again at each attempt would keep searches slow.
    is_still_blocked = _blocked.get(database) == waiting and not await asyncio.to_thread(database.wait_for_readers)
    if is_still_blocked or not await purge_files(ctx, retries=retries and not is_replicated):
        _blocked[database] = waiting
        return "replica" if is_replicated else "log"
    _blocked.pop(database, None)
    if not await asyncio.to_thread(clear_activity, ctx.settings, waiting):
        return "activity"
    for batch in batched(waiting, SWEEP_BATCH_ROWS):
        await ctx.database.write(partial(erasure.mark_scrubbed, fact_ids=batch, at=ctx.now()))
    return None


async def purge_files(ctx: Context, *, retries: bool) -> bool:
    """Delete the vector graphs, and clear the full-text index, the database's unused space and its write-ahead log.

    Return False if another process is reading the log, or if a graph cannot be deleted.
    """
    is_purged = await _purge_indexes(ctx)
    retry_seconds = min(ctx.settings.busy_timeout_ms / 1_000, READER_WAIT_SECONDS) if retries else 0
    return await asyncio.to_thread(ctx.database.clear_unused_space, retry_seconds) and is_purged


async def _purge_indexes(ctx: Context) -> bool:
    await asyncio.to_thread(_stop_resident, ctx.settings)
    dropped = await asyncio.to_thread(ctx.semantic_index.drop_sidecars)
    await drop_queued_votes(ctx)
    stale = await ctx.database.read(separators.list_stale)
    for start in range(0, len(stale), SWEEP_BATCH_ROWS):
        await ctx.database.write(partial(separators.replace_stale, stale=stale[start : start + SWEEP_BATCH_ROWS]))
    return dropped


async def drop_queued_votes(ctx: Context) -> None:
    """Delete the votes on erased facts that wait for a hub. They are readable, so this is never left for later."""
    await ctx.database.write(hub_state.drop_forgotten)


def clear_activity(settings: Settings, fact_ids: Sequence[str]) -> bool:
    """Remove erased facts from the activity records. Return False if a record cannot be changed."""
    try:
        for record in list_records(settings):
            record.remove_facts(fact_ids)
    except OSError, Unavailable:
        return False
    return True


async def relink_episode(settings: Settings, old_id: str, new_id: str) -> None:
    """Link an agent session to the copy of its episode. Call it before the old id is cleared."""

    def rename() -> None:
        for record in list_records(settings):
            record.rename_capture(old_id, new_id)

    with suppress(OSError, Unavailable):  # This must not stop an erasure. `clear_activity` then fails in the same way.
        await asyncio.to_thread(rename)


def _raise_for_gap(gap: SweepGap | None) -> None:
    if gap is not None and gap != "replica":
        raise Unavailable(
            "the facts are deleted, but traces of them may remain in the database's files",
            f"{_REMEDIES[gap]}, then run `cortex doctor`, or repeat the call if it was `erase()`",
        )


@asynccontextmanager
async def _take_turn(ctx: Context, seconds: float) -> AsyncIterator[bool]:
    """Hold the sweep's lock, or yield False after `seconds`. Two sweeps at once are safe, but block each other."""
    deadline = time.monotonic() + seconds
    while True:
        with try_optional_lock(ctx.database.sweep_lock_path) as has_turn:
            if has_turn or time.monotonic() >= deadline:
                yield has_turn
                return
        await asyncio.sleep(_LOCK_POLL_SECONDS)


def _stop_resident(settings: Settings) -> None:
    """Stop the resident process. It stores no facts, but their words may remain in its caches and freed memory."""
    with suppress(OSError, Unavailable):  # Sockets are unavailable (a sandbox), or the process is hung or busy.
        resident.stop(settings.home, RESIDENT_STOP_SECONDS)
    resident.dismiss(settings.home)


async def _count_residue(ctx: Context, samples: Sequence[Sample]) -> int:
    left = await asyncio.to_thread(erasure.scan, ctx.database.path, samples)
    return await ctx.database.read(lambda tx: sum(not erasure.is_stored_elsewhere(tx, sample) for sample in left))
