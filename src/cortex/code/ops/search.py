"""The operations that search code."""

import re
from functools import partial

from msgspec.structs import asdict, replace

from cortex.base.plurals import format_count
from cortex.code.ops.embedding import EMBEDDING_PHRASES, embed_later, embed_now, find_space, get_embedder
from cortex.code.ops.running import run_job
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
)
from cortex.code.search.text import format_embedded, format_hits, shorten_hits
from cortex.code.worker.embedding import quantize_vector
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Output, Serving, Tool, operation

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
    embedder = get_embedder(ctx)
    job = ExchangeVectors(**asdict(request), space=await find_space(embedder))
    batch, refused = await embed_now(ctx, embedder, job, lambda tree: (tree.embed_all(ctx.progress), tree.refused))
    if error := next(iter(refused.values()), None):
        raise Unavailable(f"cannot embed {format_count(len(refused), 'symbol')}: {error.message}", error.hint)
    return EmbeddedTree(tree=batch.tree, vectors=batch.vectors)


async def _search(ctx: Context, search: SearchCode) -> CodeHits:
    job = RunCodeSearch(workspace=search.workspace, tree=search.tree, deadline_ms=search.deadline_ms, search=search)
    if search.mode in ("words", *SYNTAX_MODES):
        return await run_job(ctx, job)
    embedder = get_embedder(ctx)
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
    space = await find_space(embedder)
    exchange = ExchangeVectors(workspace=job.workspace, tree=job.tree, space=space)
    if search.wait:
        await embed_now(ctx, embedder, exchange, lambda tree: tree.embed_all(ctx.progress))
    timed = replace(exchange, deadline_ms=job.deadline_ms)
    text = (await embed_now(ctx, embedder, timed, lambda tree: tree.embed_urgent(search))).query_text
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
