"""The server as a source: the operation that returns raw scores, and the client's use of it."""

from dataclasses import replace
from typing import Annotated

from msgspec import Meta, structs

from cortex.base import limits
from cortex.memory.gate.sources import FactSource
from cortex.memory.ops.search.fact_query import FactQuery, OpenQuery, get_query_fields, open_query
from cortex.memory.ops.search.search_plan import check_embedder, plan_search, resolve_period
from cortex.memory.search import collecting
from cortex.memory.search.candidates import Candidates, renumber
from cortex.ops.context import Context, PrivateHandle
from cortex.ops.operation import Access, operation


class ReadCandidates(FactQuery[Candidates], frozen=True, kw_only=True):
    """Read the raw scores of a search."""

    top_k: Annotated[int, Meta(description="The number of hits that the client needs.", ge=1, le=limits.TOP_K_MAX)] = (
        limits.TOP_K_DEFAULT
    )


@operation(
    "memory.candidates",
    effect="read",
    runs_on="project",
    method="search_candidates",
    positional=("query",),
    http=("POST /v1/search/candidates",),
    access=Access(confined=True),
    example={"query": "when do invoices go out"},
)
async def read_candidates(ctx: Context, request: ReadCandidates) -> Candidates:
    """Read the raw scores and word statistics of a search of the shared facts.

    A client uses them to rank its private facts together with the hits, without sending anything about those facts.
    """
    query = await open_query(replace(ctx, private=PrivateHandle()), request)
    initial_plan = await plan_search(ctx, query, None, tell=False)

    def read(files: list[FactSource], now: str) -> Candidates:
        view = query.make_view(now)
        plan, _ = resolve_period(files, check_embedder(files, ctx, initial_plan), view)
        wanted = plan.make_query(request.query, request.top_k, now)
        return collecting.collect_candidates(files[0], plan.near.get(0), wanted, view, is_pooled=True).candidates

    candidates = await query.sources.read(query.filters, read)
    # Row ids would reveal how many facts other projects have, and empty speakers that another has a dialogue.
    numbers = {row: number for number, row in enumerate(sorted(candidates.traits))}
    has_turns = any(traits.turn for traits in candidates.traits.values())
    return structs.replace(
        renumber(candidates, numbers.__getitem__),
        speakers=candidates.speakers if has_turns else None,
        embedder=ctx.semantic_index.embedder.name if "vector" in candidates.lists else None,
    )


async def fetch_candidates(ctx: Context, query: OpenQuery, top_k: int) -> Candidates | None:
    """Ask the server for its raw scores. Return None if it sends none that can be compared with the local ones."""
    assert ctx.server is not None, "only a server's client fetches candidates"
    if query.request.mode == "deep":
        return None  # Raw scores would undo the server's reranking.
    candidates: Candidates = await ctx.server(ReadCandidates(**get_query_fields(query.request), top_k=top_k))
    embedders = {candidates.embedder, ctx.semantic_index.embedder.name} - {None}
    return candidates if len(embedders) < 2 else None
