"""Embeds code in the caller's process, either while the caller waits or in the background."""

import logging
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from cortex.code.jobs import JobCaller
from cortex.code.ops.running import describe_caller, open_client, run_jobs
from cortex.code.search.jobs import ExchangeVectors, TextBatch, VectorSpace
from cortex.code.worker import embedding
from cortex.code.worker.embedding import TreeEmbedder
from cortex.code.worker.embedding_queue import EmbeddingState, EmbeddingTicket
from cortex.code.worker.files import WorkerFiles
from cortex.errors import CortexError, Unavailable
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.ops.context import Context

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Vectors


STOP_SECONDS = 10
# For each result of `embed_later`, the end of a sentence about the symbols without vectors.
EMBEDDING_PHRASES: dict[EmbeddingState | None, str] = {
    "running": "are being embedded in the background; `cortex code embed` waits for them",
    "queued": "will be embedded in the background after another tree; `cortex code embed` embeds them now",
    None: "need `cortex code embed`",
}

logger = logging.getLogger("cortex.code.search")


def get_embedder(ctx: Context) -> EmbedderHandle:
    """Return the embedder used for facts, or a new one if the command has not opened the database."""
    return ctx.semantic_index.embedder if ctx.semantic_index else EmbedderHandle(ctx.settings)


async def find_space(embedder: EmbedderHandle) -> VectorSpace:
    """Return the embedder's name and dimension. Raises a CortexError if it cannot be used."""
    if (reason := embedder.explain_unavailable()) is not None:
        raise Unavailable(reason)
    dimension = embedder.dimension or len(await embedder.embed_query("code"))
    return VectorSpace(embedder.name or "", dimension)


async def embed_now[T](
    ctx: Context, embedder: EmbedderHandle, job: ExchangeVectors, work: Callable[[TreeEmbedder], T]
) -> T:
    return await run_jobs(ctx, lambda run: work(TreeEmbedder(job, run, embedder.embed_documents)))


def embed_later(ctx: Context, embedder: EmbedderHandle, job: ExchangeVectors) -> EmbeddingState | None:
    """Add the tree to the queue for background embedding. Return its state, or None if it cannot be added."""
    # If the workspace is deleted in the meantime, the background job must not register it again.
    caller = replace(describe_caller(ctx.caller), may_register=False)
    try:
        ticket = EmbeddingTicket(WorkerFiles(ctx.settings.code_folder), caller, job)
        state: EmbeddingState = "queued" if ticket.must_wait() else "running"
        if ticket.is_taken():
            return state
        if ticket.is_queue_full() or (ctx.resource_guard and ctx.resource_guard.tight):
            return None
        if ctx.caller.face == "cli":
            return state if embedding.start_embedder_process(ctx.settings, caller, job) else None
    except OSError:  # This can happen in a sandbox. The response then says that embedding is not running.
        return None
    _start_thread(ctx, embedder, caller, job, ticket)
    return state


def _start_thread(
    ctx: Context, embedder: EmbedderHandle, caller: JobCaller, job: ExchangeVectors, ticket: EmbeddingTicket
) -> None:
    client = open_client(ctx)
    stopping = threading.Event()

    def check_allowed() -> None:
        if stopping.is_set() or (ctx.resource_guard and ctx.resource_guard.tight):
            raise Unavailable("the process is shutting down, or is low on memory or disk space")

    def exchange(job: ExchangeVectors) -> TextBatch:
        check_allowed()
        return client.run(job, caller, is_cancelled=stopping.is_set)

    def embed(texts: Sequence[str]) -> Iterator[tuple[str, Vectors | CortexError]]:
        for outcome in embedder.embed_documents(texts):
            check_allowed()
            yield outcome

    def embed_in_background() -> None:
        try:
            ticket.run_in_turn(TreeEmbedder(job, exchange, embed).embed_all, lambda: not stopping.is_set())
        except (CortexError, OSError) as error:  # the next search restarts the embedding, or reports the same error
            logger.info("embedding code stopped: %s", error)

    def stop() -> None:
        stopping.set()
        thread.join(STOP_SECONDS)

    thread = threading.Thread(target=embed_in_background, name="cortex-code-embed", daemon=True)
    thread.start()
    ctx.ending.insert(0, stop)  # must run before the client is closed
