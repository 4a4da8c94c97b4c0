"""Embed and link what short processes left waiting, so that the next session's hooks find the links."""

import time

from cortex.errors import CortexError
from cortex.ops.context import Context


async def catch_up(ctx: Context, *, for_ms: int) -> None:
    """Work on the file of `ctx` and on the private file for about `for_ms`. Loads the model only if a fact waits.

    A failure is noted in the index and not raised: the facts keep waiting for the next call.
    """
    until = time.monotonic() + for_ms / 1000
    indexes = [ctx.semantic_index]
    if not ctx.settings.is_private_file and ctx.private.exists():
        try:
            indexes.append((await ctx.private.open()).semantic_index)
        except CortexError as error:
            ctx.semantic_index.note(error)
    # New facts of both files come before the backlog of either.
    for place, index in enumerate(indexes):
        await index.settle_if_possible(for_ms=max(1, round(1000 * (until - time.monotonic()) / (len(indexes) - place))))
    for index in reversed(indexes):
        try:
            if (left := until - time.monotonic()) > 0:
                await index.link_backlog(seconds=left)
        except CortexError as error:
            index.note(error)
