"""The operations that search code."""

import logging
import re
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import asdict, replace

from cortex.base.plurals import format_count
from cortex.code.jobs import JobCaller
from cortex.code.ops.running import describe_caller, open_client, run_job, run_jobs
from cortex.code.search.jobs import (
    QUERY_CHARS_MAX,
    SYNTAX_MODES,
    CodeHits,
    EmbedCode,
    EmbeddedTree,
    ExchangeVectors,
    FindSimilarCode,
    RunCodeSearch,
    SearchCode,
    SearchSemantic,
    TextBatch,
    VectorSpace,
)
from cortex.code.search.text import format_embedded, format_hits, shorten_hits
from cortex.code.worker import embedding
from cortex.code.worker.embedding import EmbeddingState, EmbeddingTicket, TreeEmbedder, quantize_vector
from cortex.code.worker.files import WorkerFiles
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Output, Serving, Tool, operation

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Vectors

_HIDDEN = ("deadline_ms", "wait")
_HITS = Output(text=format_hits, shorten=shorten_hits, shortens_text_separately=True)
_PROSE = re.compile(r"(?<!\S)[^\W\d]+ [^\W\d]+ [^\W\d]")

_search_operation = partial(
    operation,
    effect="read",
    runs_on="machine",
    order="home",
    file="beside",
    access=Access(confined=True),
    serving=Serving(slow=True),
    output=_HITS,
)

STOP_SECONDS = 10
# For each result of `embed_later`, the end of a sentence about the symbols without vectors.
EMBEDDING_PHRASES: dict[EmbeddingState | None, str] = {
    "running": "are being embedded in the background; `cortex code embed` waits for them",
    "queued": "will be embedded in the background after another tree; `cortex code embed` embeds them now",
    None: "need `cortex code embed`",
}

logger = logging.getLogger("cortex.code.search")


@_search_operation(
    "code.search",
    method="code_search",
    cli=(Cli("code search QUERY"),),
    mcp=Tool("code", "Search code", hidden=_HIDDEN),
    http=("POST /v1/code/search",),
    example={"query": "retry a failed payment"},
)
async def search_code(ctx: Context, request: SearchCode) -> CodeHits:
    """Find the files to change for a task, message, name or pattern.

    Searches symbols, text and commit subjects. A pattern is code with wildcards: open($PATH, $$$).
    """
    search = replace(request, mode=request.choose_mode())
    if request.mode == "auto" and search.mode in SYNTAX_MODES and _PROSE.search(search.query):
        return await _search_pattern_or_message(ctx, search)
    return await _search(ctx, search)


@_search_operation(
    "search.semantic",
    method="search_semantic",
    positional=("query",),
    mcp=Tool("all", "Semantic code search", hidden=_HIDDEN),
    http=("POST /v1/code/semantic",),
    example={"query": "retry a failed payment"},
)
async def search_semantic(ctx: Context, request: SearchSemantic) -> CodeHits:
    """Find functions and classes by full-text and semantic search."""
    search = SearchCode(**asdict(request), mode="fused")
    search.check()
    return await _search(ctx, search)


@_search_operation(
    "code.similar",
    method="code_similar",
    cli=(Cli("code similar NAME"),),
    mcp=Tool("all", "Find similar code", hidden=_HIDDEN),
    http=("POST /v1/code/similar",),
    example={"name": "charge"},
)
async def find_similar(ctx: Context, request: FindSimilarCode) -> CodeHits:
    """Find code similar to a function or class, even renamed copies."""
    fields = asdict(request)
    query = fields.pop("name")
    return await _search(ctx, SearchCode(**fields, query=query, mode="similar"))


@_search_operation(
    "code.embed",
    method="code_embed",
    cli=(Cli("code embed"),),
    http=("POST /v1/code/embed",),
    serving=Serving(heavy=True, slow=True),
    output=Output(text=format_embedded),
)
async def embed_code(ctx: Context, request: EmbedCode) -> EmbeddedTree:
    """Embed all code for semantic search, and wait until done.

    The first search starts the same work in the background. An interrupted run resumes.
    """
    embedder = _get_embedder(ctx)
    job = ExchangeVectors(**asdict(request), space=await _find_space(embedder))
    batch, refused = await _embed_now(ctx, embedder, job, lambda tree: (tree.embed_all(ctx.progress), tree.refused))
    if error := next(iter(refused.values()), None):
        raise Unavailable(f"cannot embed {format_count(len(refused), 'symbol')}: {error.message}", error.hint)
    return EmbeddedTree(tree=batch.tree, vectors=batch.vectors)


async def _search(ctx: Context, search: SearchCode) -> CodeHits:
    job = RunCodeSearch(workspace=search.workspace, tree=search.tree, deadline_ms=search.deadline_ms, search=search)
    if search.mode in ("words", *SYNTAX_MODES):
        return await run_job(ctx, job)
    embedder = _get_embedder(ctx)
    try:
        return await _search_with_vectors(ctx, embedder, job)
    except CortexError as error:
        if search.mode == "meaning" or not (embedder.absent or embedder.paused):
            raise
        basis = "structure and text" if search.mode == "similar" else "text"
        return _add_note(await run_job(ctx, _drop_semantic_search(job)), f"Searched by {basis} only: {error}.")


async def _search_pattern_or_message(ctx: Context, search: SearchCode) -> CodeHits:
    """Search by syntax. If that fails, try the exact text, since `Set $EDITOR: none was found` is no pattern."""
    try:
        hits = await _search(ctx, search)
    except Invalid:
        if message_hits := await _find_exact_text(ctx, search):
            return message_hits
        raise
    if hits.results or hits.partial:
        return hits
    return await _find_exact_text(ctx, search) or hits


async def _find_exact_text(ctx: Context, search: SearchCode) -> CodeHits | None:
    text = re.sub('["`]', " ", search.query)[: QUERY_CHARS_MAX - 2]
    hits = await _search(ctx, replace(search, query=f'"{text}"', mode="words"))
    files = [file for file in hits.files if file.score > 1]
    return replace(hits, files=files, results=[hit for hit in hits.results if hit.score > 1]) if files else None


async def _search_with_vectors(ctx: Context, embedder: EmbedderHandle, job: RunCodeSearch) -> CodeHits:
    search = job.search
    space = await _find_space(embedder)
    exchange = ExchangeVectors(workspace=job.workspace, tree=job.tree, space=space)
    if search.wait:
        await _embed_now(ctx, embedder, exchange, lambda tree: tree.embed_all(ctx.progress))
    timed = replace(exchange, deadline_ms=job.deadline_ms)
    text = (await _embed_now(ctx, embedder, timed, lambda tree: tree.embed_urgent(search))).query_text
    vector = None if text is None else quantize_vector(await embedder.embed_query(text))
    is_readable = text is None or search.mode == "meaning" or embedder.knows_words(text)
    hits = await run_job(ctx, replace(job, space=space, query_vector=vector, needs_words=not is_readable))
    if hits.vectors is None or not hits.vectors.pending:
        return hits
    rest = EMBEDDING_PHRASES[embed_later(ctx, embedder, replace(exchange, workspace=hits.tree.workspace))]
    return _add_note(
        hits, f"Semantic search covers {hits.vectors.embedded:,} of {hits.vectors.total:,} symbols. The rest {rest}."
    )


def _drop_semantic_search(job: RunCodeSearch) -> RunCodeSearch:
    return replace(job, search=replace(job.search, mode="words")) if job.search.mode == "fused" else job


def _add_note(hits: CodeHits, note: str) -> CodeHits:
    return replace(hits, notes=[*hits.notes, note])


OPERATIONS = (search_code, search_semantic, find_similar, embed_code)


def _get_embedder(ctx: Context) -> EmbedderHandle:
    """Return the embedder used for facts, or a new one if the command has not opened the database."""
    return ctx.semantic_index.embedder if ctx.semantic_index else EmbedderHandle(ctx.settings)


async def _find_space(embedder: EmbedderHandle) -> VectorSpace:
    """Return the embedder's name and dimension. Raises a CortexError if it cannot be used."""
    if (reason := embedder.explain_unavailable()) is not None:
        raise Unavailable(reason)
    dimension = embedder.dimension or len(await embedder.embed_query("code"))
    return VectorSpace(embedder.name or "", dimension)


async def _embed_now[T](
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
