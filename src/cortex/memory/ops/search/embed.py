"""The operation that embeds pending facts and extracts their entities."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from typing import Annotated

from msgspec import Meta

from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer
from cortex.errors import CortexError, Unavailable
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Request, Serving, operation
from cortex.sessions.ops.kept_turns import embed_turns

# Limits on pauses that an embedding server requests: their length, and how many in a row without progress.
PAUSE_SECONDS_MAX = 120
FRUITLESS_PAUSES_MAX = 3


class Embedded(Result, frozen=True, kw_only=True):
    """The embedder in use, the number of stored vectors, and the number of facts that have none yet.

    If facts are pending, `notes` says why.
    """

    embedder: str
    vectors: int
    pending: int
    notes: list[str] = []

    @property
    def exit_code(self) -> int:
        return 1 if self.pending else 0


class EmbedFacts(Request[Embedded], frozen=True, kw_only=True):
    """Embed pending facts."""

    anew: Annotated[bool, Meta(description="Delete all vectors and compute them again.")] = False


@operation(
    "memory.embed",
    effect="write",
    runs_on="machine",
    order="local",
    file="needed",
    method="embed",
    cli=(Cli("embed"),),
    http=("POST /v1/embed",),
    access=Access(scope="admin"),
    serving=Serving(heavy=True, slow=True),
    private=Private(route="both"),
)
async def embed(ctx: Context, request: EmbedFacts) -> Embedded:
    """Embed pending facts so that semantic search finds them.

    A long-running process does this automatically. Vectors from a different embedder are recomputed. An interrupted run
    resumes where it stopped. If a fact is still pending at the end, the command says why and exits with 1.
    """
    reason = ctx.semantic_index.embedder.explain_unavailable()
    if reason is not None and not ctx.semantic_index.embedder.retry_after_seconds:
        raise Unavailable(reason)
    await _run_with_pauses(ctx, lambda: ctx.semantic_index.adopt(delete_all=request.anew))
    cause = await _embed_backlog(ctx)
    await ctx.semantic_index.link_backlog()
    if ctx.settings.is_private_file:
        await embed_turns(ctx, seconds=math.inf)

    def read(tx: Tx) -> tuple[int, int]:
        return query_integer(tx, "SELECT count(*) FROM vector"), ctx.semantic_index.count_pending(tx)

    vectors, pending = await ctx.database.read(read)
    notes = [f"{format_count(pending, 'fact')} not embedded: {cause}"] if pending else []
    return Embedded(embedder=ctx.semantic_index.embedder.name or "", vectors=vectors, pending=pending, notes=notes)


async def _embed_backlog(ctx: Context) -> str:
    """Return the reason for any facts that remain. Raises Unavailable if the embedder fails before the first fact."""
    index = ctx.semantic_index
    pending_before = await ctx.database.read(index.count_pending)
    try:
        await _run_with_pauses(ctx, lambda: index.embed_pending(ctx.progress))
    except Unavailable as error:
        if not 0 < await ctx.database.read(index.count_pending) < pending_before:
            raise
        return str(error)
    return str(index.embedder.last_error or index.trouble or "stored during this run; run `cortex embed` again")


async def _run_with_pauses(ctx: Context, step: Callable[[], Awaitable[int | None]]) -> None:
    """Run `step`, which returns the remaining work. If the embedding server requests a pause, wait and retry."""
    embedder = ctx.semantic_index.embedder
    fruitless = 0
    pending_before = None
    while True:
        try:
            if not await step() or not embedder.retry_after_seconds:
                return
        except Unavailable:
            if not embedder.retry_after_seconds:
                raise
        pending = await ctx.database.read(ctx.semantic_index.count_pending)
        fruitless = fruitless + 1 if pending == pending_before else 0
        pending_before = pending
        pause = embedder.retry_after_seconds
        if pause > PAUSE_SECONDS_MAX or fruitless >= FRUITLESS_PAUSES_MAX:
            message = f"the embedder asks for a pause of {pause:.0f} s (Retry-After)"
            raise Unavailable(
                message, "run `cortex embed` again later: it resumes where it stopped", round(1000 * pause)
            )
        ctx.progress(0, pending, f"the embedder asks for a pause of {pause:.0f} s")
        await asyncio.sleep(pause)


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
