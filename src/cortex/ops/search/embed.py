"""The operation that makes what is pending after commits: vectors and entities."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Annotated

from msgspec import Meta, Struct

from cortex.db.connect import Tx, integer
from cortex.errors import Unavailable
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation

# Of the pauses that a server asks for: the longest that is waited out, and how many in a row without progress.
PAUSE_SECONDS_MAX = 120
FRUITLESS_PAUSES_MAX = 3


class Embedded(Struct, frozen=True, kw_only=True):
    """How many vectors the file has, who made them, and how many facts have none yet."""

    embedder: str
    vectors: int
    pending: int


class EmbedFacts(Request[Embedded], frozen=True, kw_only=True):
    """Embed what is pending."""

    anew: Annotated[bool, Meta(description="Drop every vector first, and make them all anew.")] = False


@operation(
    "memory.embed",
    effect="write",
    order="local",
    file="needed",
    method="embed",
    cli=(Cli("embed"),),
    http=("POST /v1/embed",),
    scope="admin",
    heavy=True,
    slow=True,
)
async def embed(ctx: Context, request: EmbedFacts) -> Embedded:
    """Embed what is pending, so that it is found by its meaning too.

    A process that stays open does this by itself. Vectors that another embedder made are made anew. Can be
    interrupted, and goes on where it stopped.
    """
    why = ctx.semantic_index.embedder.unavailable_reason()
    if why is not None and not ctx.semantic_index.embedder.retry_after_seconds:
        raise Unavailable(why)
    await _run_with_pauses(ctx, lambda: ctx.semantic_index.adopt(anew=request.anew))
    await _run_with_pauses(ctx, lambda: ctx.semantic_index.embed_pending(ctx.progress))
    await ctx.semantic_index.link_backlog()

    def read(tx: Tx) -> tuple[int, int]:
        return integer(tx, "SELECT count(*) FROM vector"), ctx.semantic_index.waiting(tx)

    vectors, pending = await ctx.database.read(read)
    return Embedded(embedder=ctx.semantic_index.embedder.name or "", vectors=vectors, pending=pending)


async def _run_with_pauses(ctx: Context, step: Callable[[], Awaitable[int | None]]) -> None:
    """Run `step`, which returns how much it left undone, again after each pause that the embedder's server asks for."""
    embedder = ctx.semantic_index.embedder
    fruitless, pending_before = 0, None
    while True:
        try:
            if not await step() or not embedder.retry_after_seconds:
                return
        except Unavailable:
            if not embedder.retry_after_seconds:
                raise
        pending = await ctx.database.read(ctx.semantic_index.waiting)
        fruitless, pending_before = fruitless + 1 if pending == pending_before else 0, pending
        pause = embedder.retry_after_seconds
        if pause > PAUSE_SECONDS_MAX or fruitless >= FRUITLESS_PAUSES_MAX:
            message = f"the embedder asks for a pause of {pause:.0f} s (Retry-After)"
            raise Unavailable(message, "run `cortex embed` again later: it goes on from here", round(1000 * pause))
        ctx.progress(0, pending, f"the embedder asks for a pause of {pause:.0f} s")
        await asyncio.sleep(pause)
