"""The operation that searches facts."""

import math
from dataclasses import replace
from typing import Annotated

from msgspec import Meta, Struct, structs

from cortex.base import limits, times
from cortex.base.plurals import counted
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory import change_versions, lookup
from cortex.memory.anchors import stored
from cortex.memory.background import backlog
from cortex.memory.runtime.answer_cache import CachedResult, holds_until, last_row
from cortex.memory.search import cache_rerank, cache_revalidate, near_duplicates, relevance, search, session_questions
from cortex.memory.search.cache_revalidate import CachedAnswer
from cortex.memory.time_view import Period, TimeView, effective_now
from cortex.memory.updates.reading import Source
from cortex.ops import fields
from cortex.ops.anchors.reading import check_facts
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, Tool, operation
from cortex.ops.search import later_facts
from cortex.ops.search.cached_answers import find_cached, find_calendar_expiry, make_cache_key, make_warmup_request
from cortex.ops.search.search_plan import (
    SearchPlan,
    check_embedder,
    embed_query,
    read_phrase,
    settle_period,
    speakers_changed,
)

PENDING_TOLD_SECONDS = 1


SearchWords = Annotated[str, Meta(description="What to look for, in plain words.", min_length=1)]


Mode = Annotated[
    search.Mode,
    Meta(description="hybrid: words and meaning; text or semantic: one of them; deep: hybrid, reranked, slower."),
]


class SearchResult(Struct, frozen=True, kw_only=True):
    """The hits, best first. `terms` are the words that were searched, `ignored` those that were left out.

    `mode` is how it was searched: text where hybrid was asked for and nothing could be embedded, then `notes` says why.
    `pending` counts facts of these projects that are not embedded yet, or of all while there are very many, up to
    5,000; 0 where the search went by words alone.
    """

    hits: list[search.Hit]
    terms: list[str]
    ignored: list[str]
    mode: search.Mode
    pending: int
    notes: list[str]
    close: Annotated[bool, Meta(description="False where nothing is close: hits, if any, are only the nearest.")] = True
    period: Annotated[Period | None, Meta(description="What a time phrase in the query was taken to mean.")] = None

    def describe_pending(self) -> str:
        """What a reader is told about `pending`."""
        more = " or more" if self.pending >= limits.PENDING_COUNTED_MAX else ""
        return f"not embedded yet, and found by words only: {counted(self.pending, 'fact')}{more}"


class SearchFacts(Request[SearchResult], frozen=True, kw_only=True):
    """Search facts."""

    query: SearchWords
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    types: fields.Types = []
    tags: fields.HasTags = []
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None
    since: fields.Since | None = None
    until: fields.Until | None = None
    mode: Mode = "hybrid"
    top_k: Annotated[int, Meta(description="How many hits at most.", ge=1, le=limits.TOP_K_MAX)] = limits.TOP_K_DEFAULT
    min_score: Annotated[float, Meta(description="Leave out hits with a lower score.")] | None = None
    boost: Annotated[
        list[search.Boost], Meta(description="Raise what is recent, or what was vouched for.", max_length=2)
    ] = []
    context: Annotated[
        int, Meta(description="Turns of the same thread to show round each hit.", ge=0, le=limits.CONTEXT_MAX)
    ] = 0
    explain: Annotated[bool, Meta(description="Say for each hit which lists found it, at which place and score.")] = (
        False
    )
    use_cache: Annotated[bool, Meta(description="False searches again, even where the answer is cached.")] = True
    consistency: Consistency = "local"

    def check(self) -> None:
        """Raise TooLarge for a query beyond QUERY_BYTES_MAX, Invalid for an empty range or an infinite score."""
        fields.check_bytes("the query", self.query, limits.QUERY_BYTES_MAX)
        fields.check_range(self.since, self.until)
        if self.min_score is not None and not math.isfinite(self.min_score):
            raise Invalid(f"min_score is {self.min_score}", "give a number")


@operation(
    "memory.search",
    effect="read",
    order="local",
    method="search",
    returns="hits",
    cli=(Cli("search QUERY", rename={"types": "type", "tags": "tag"}, stdin="query"),),
    mcp=Tool("memory", title="Search memory"),
    http=(
        "POST /v1/search",
        "GET /v1/search",
    ),
    confined=True,
    example={"query": "when do invoices go out", "top_k": 5},
)
async def find(ctx: Context, request: SearchFacts) -> SearchResult:
    """Search the facts of the current project and of the user.

    Plain words, best hits first; nothing in the query is an operator. A time such as "last week" prefers facts
    dated then. Search before deciding what may have been decided.
    """
    await ctx.semantic_index.link_before_read(embeds=request.mode != "text")
    result = await _search_cached(ctx, request)
    if states := await check_facts(ctx, [hit.fact for hit in result.hits if hit.fact.meta]):
        hits = [structs.replace(hit, fact=stored.attach_states(hit.fact, states)) for hit in result.hits]
        return structs.replace(result, hits=hits)
    return result


async def _search_cached(ctx: Context, request: SearchFacts) -> SearchResult:
    narrow = fields.filters(
        ctx, fields.search_projects(ctx, request.project, every=request.all_projects), request.types, request.tags
    ).without_false(request.known_at)
    narrow = session_questions.set_apart(narrow).dated(request.since, request.until)
    lacking = ctx.semantic_index.embedder.unavailable_reason()
    phrase = read_phrase(request.query, request.as_of, request.known_at, ctx.now())
    question = make_cache_key(ctx, request, narrow, lacking, phrase)

    def renew(tx: Tx, before: CachedResult[SearchResult]) -> CachedResult[SearchResult] | None:
        return _renewed(tx, ctx, request, narrow, before)

    known = await find_cached(ctx, question, narrow, SearchResult, renew) if request.use_cache else None
    if known is not None:
        return known
    dialogues = None if request.as_of or request.known_at else narrow
    sought = await embed_query(ctx, request.query, request.mode, dialogues=dialogues, phrase=phrase)

    made = await ctx.database.read(lambda tx: _read_answer(tx, ctx, request, narrow, sought))
    result = made.answer
    if result.pending:
        ctx.semantic_index.left_pending()  # another process may have left it
    # What went wrong this time may go well the next time, unless it was known before.
    if request.use_cache and (
        result.notes in ([], [relevance.FAR_NOTE]) or (lacking is not None and request.mode != "deep")
    ):
        # A notice of what is missing for good is given once.
        notes = [] if ctx.semantic_index.embedder.absent else result.notes
        kept = replace(made, answer=structs.replace(result, notes=notes))
        ctx.answers.put(question, kept, make_warmup_request(ctx, request, narrow))
    return result


def _read_answer(
    tx: Tx, ctx: Context, request: SearchFacts, narrow: lookup.Filters, sought: SearchPlan
) -> CachedResult[SearchResult]:
    """The answer in this snapshot, with what the cache needs to know how long it holds."""
    wall = ctx.now()
    now = effective_now(tx, wall)
    seen = fields.view(request.as_of, request.known_at, now)
    result, ranking = _searched(tx, ctx, request, narrow, seen, sought, now)
    outdated = speakers_changed(tx, sought, narrow, request.query)
    until = wall if outdated else holds_until(tx, narrow.projects, now, wall)
    given = request.as_of, request.known_at, request.since, request.until
    until = min(until, find_calendar_expiry(sought.phrase, wall, *given))
    exact = not result.pending or backlog.count_pending_in(tx, narrow.projects, ctx.reach)[1]
    if not exact:
        # That number changes with every project.
        until = min(until, times.later(wall, seconds=PENDING_TOLD_SECONDS))
    if "recency" in request.boost:
        until = min(until, search.recency_until(now))
    lists = cache_rerank.keep_rankings(tx, ranking, narrow.projects, pending=bool(result.pending)) if exact else None
    # Scores move a little with every fact.
    steady = (
        request.min_score is None and request.mode != "deep" and not session_questions.asks_for_sessions(request.query)
    )
    last = (
        last_row(tx)
        if steady and sought.phrase is None and ranking.close and (lists or result.mode == "text")
        else None
    )
    return CachedResult(
        result, change_versions.read_versions(tx, narrow.projects), wall, until, last, lists and (sought, lists)
    )


def _shown(request: SearchFacts, answer: SearchResult) -> CachedAnswer:
    hits = frozenset(hit.fact.id for hit in answer.hits)
    beside = {fact_id for hit in answer.hits for fact_id in hit.similar_to}
    beside |= {fact.id for hit in answer.hits for fact in (*hit.context, *hit.later)}
    query = request.query if answer.mode != "semantic" else ""
    return CachedAnswer(
        query=query, facts=hits | beside, hits=hits, counted=answer.mode == "text" and bool(request.boost)
    )


def _renewed(
    tx: Tx, ctx: Context, request: SearchFacts, narrow: lookup.Filters, before: CachedResult[SearchResult]
) -> CachedResult[SearchResult] | None:
    """An answer after facts were added; None where a search has to tell."""
    result = before.answer
    added = cache_revalidate.facts_added_if_still_valid(tx, _shown(request, result), narrow, before.last or 0)
    if added is None or before.basis is None:
        return None if added is None else before
    sought, lists = before.basis
    if check_embedder(tx, ctx, sought) is not sought:
        return None
    now = effective_now(tx, ctx.now())
    seen = fields.view(request.as_of, request.known_at, now)
    placed = cache_rerank.rerank(tx, lists, result.hits, added, _wanted(request, sought, now), narrow, seen)
    pending, exact = backlog.count_pending_in(tx, narrow.projects, ctx.reach)
    if placed is None or (pending and not exact):
        return None
    return replace(before, answer=structs.replace(result, hits=placed[0], pending=pending), basis=(sought, placed[1]))


def _searched(
    tx: Tx, ctx: Context, request: SearchFacts, narrow: lookup.Filters, seen: TimeView, embedded: SearchPlan, now: str
) -> tuple[SearchResult, search.Ranking]:
    sought, period = settle_period(tx, check_embedder(tx, ctx, embedded), narrow, seen)
    hits, parsed, ranking = session_questions.search_with_sessions(tx, _wanted(request, sought, now), narrow, seen)
    similar = near_duplicates.find_similar(tx, [hit.fact for hit in hits], seen)
    later = later_facts.find_later([Source(tx, narrow)], seen, [hit.fact for hit in hits])
    hits = [structs.replace(hit, later=later[hit.fact.id]) if hit.fact.id in later else hit for hit in hits]
    result = SearchResult(
        hits=[_finished(tx, hit, near, seen, request) for hit, near in zip(hits, similar, strict=True)],
        terms=list(parsed.terms) if parsed else [],
        ignored=list(parsed.ignored[: limits.QUERY_TERMS_MAX]) if parsed else [],
        mode=sought.mode,
        pending=backlog.count_pending_in(tx, narrow.projects, ctx.reach)[0] if sought.near is not None else 0,
        notes=[*sought.notes, relevance.FAR_NOTE] if hits and not ranking.close else sought.notes,
        close=bool(hits) and ranking.close,
        period=period,
    )
    return result, ranking


def _wanted(request: SearchFacts, sought: SearchPlan, now: str) -> search.SearchQuery:
    return sought.make_query(
        request.query,
        request.top_k,
        now,
        min_score=request.min_score,
        boosts=tuple(request.boost),
    )


def _finished(tx: Tx, hit: search.Hit, similar: list[str], seen: TimeView, request: SearchFacts) -> search.Hit:
    return structs.replace(
        hit,
        similar_to=similar,
        context=lookup.find_neighbours(tx, hit.fact, seen, request.context),
        explain=hit.explain if request.explain else [],
    )
