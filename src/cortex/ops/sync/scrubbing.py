"""Removing forgotten texts from the raw files after an erasure arrived from another node."""

import asyncio
import time
from collections.abc import Sequence

from cortex.memory import erasure
from cortex.ops.context import Context
from cortex.ops.facts import erase

ATTEMPTS_MAX = 3
# How long erased facts are left to the `forget` that may be scrubbing them right now.
GRACE_SECONDS = 20


async def scrub_received(ctx: Context, samples: Sequence[erasure.Sample]) -> None:
    """Scrub after taking in erasures. If a reader prevents it, `scrub_leftovers` finishes the work later."""
    for _ in range(ATTEMPTS_MAX):
        cleanup = await erase.scrub_erased(ctx, samples)
        if cleanup.state == "scrubbed":
            return
        if cleanup.residue:
            await asyncio.to_thread(ctx.database.rewrite)


async def scrub_leftovers(ctx: Context, unscrubbed: list[str]) -> None:
    """Finish what a crash or a long reader left undone: at a process's first exchange, or after a grace period."""
    before, now = ctx.sync.unscrubbed, time.monotonic()
    is_same = before is not None and before[0] == unscrubbed
    is_due = before is None or (is_same and now - before[1] >= GRACE_SECONDS)
    if is_due or not is_same:
        ctx.sync.unscrubbed = unscrubbed, now
    if unscrubbed and is_due and await erase.scrub(ctx):
        # There are no samples to search for any more. A file written anew holds nothing of the texts.
        await asyncio.to_thread(ctx.database.rewrite)
        await erase.scrub_erased(ctx)
