"""Embeds and links the facts that short-lived processes left pending, so the next session's hooks can use them."""

import time

from cortex.errors import CortexError
from cortex.ops.context import Context


async def catch_up(ctx: Context, *, for_ms: int) -> None:
    """Process pending facts in both databases for about `for_ms`. The model is loaded only if a fact is pending.

    A failure is recorded in the index instead of raised, and the facts stay pending for the next call.
    """
    until = time.monotonic() + for_ms / 1000
    indexes = [ctx.semantic_index]
    if not ctx.settings.is_private_file and ctx.private.exists():
        try:
            indexes.append((await ctx.private.open()).semantic_index)
        except CortexError as error:
            ctx.semantic_index.record_error(error)
    # Process the new facts in both databases first, and the older backlog afterwards.
    for place, index in enumerate(indexes):
        await index.try_embed_pending(for_ms=max(1, round(1000 * (until - time.monotonic()) / (len(indexes) - place))))
    for index in reversed(indexes):
        try:
            if (left := until - time.monotonic()) > 0:
                await index.link_backlog(seconds=left)
        except CortexError as error:
            index.record_error(error)
