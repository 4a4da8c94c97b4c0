"""The operation that searches facts."""

import math
from typing import Annotated

from msgspec import Meta, structs

from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.result import Incomplete, Result
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory.anchors import stored
from cortex.memory.anchors.stored import find_paths
from cortex.memory.background import backlog
from cortex.memory.facts import lookup
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import Period, TimeView, compute_effective_now
from cortex.memory.model import HOW_TO_VOTE
from cortex.memory.ops.anchor_states import check_facts
from cortex.memory.ops.search import later_facts, learned
from cortex.memory.ops.search.cached_answers import CacheSlot, stamp_result
from cortex.memory.ops.search.fact_query import FactQuery, OpenQuery, open_query
from cortex.memory.ops.search.search_plan import (
    SearchPlan,
    check_embedder,
    list_own_pending,
    plan_search,
    resolve_period,
)
from cortex.memory.recall.ranks import is_included
from cortex.memory.runtime.answer_cache import CachedResult, read_last_row
from cortex.memory.runtime.recent_additions import list_result_triggers
from cortex.memory.search import cache_rerank, cache_revalidate, near_duplicates, relevance, search, session_questions
from cortex.memory.search.application_scope import selects_items, selects_user_data
from cortex.memory.search.cache_revalidate import CachedAnswer
from cortex.memory.search.query import ServerMatches
from cortex.memory.search.ranking import find_recency_expiry
from cortex.ops import fields, spelling
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Steps, Terminal, Tool, operation
from cortex.sessions.kept import turns
from cortex.sessions.learned.opening import open_records

# A search for more hits spends too long in Python to run on the event loop.
BRIEF_HITS_MAX = 20
PENDING_COUNT_CACHE_SECONDS = 1
# A client asks for this many more hits than it needs, because its private facts change their order slightly.
SERVER_SPARE_HITS = 10


class SearchResult(Result, frozen=True, kw_only=True):
    """The hits, best first. `terms` are the words that were searched for, and `ignored` those that were dropped.

    `mode` is the mode that was used. If hybrid search fell back to `text`, `notes` says why. `pending` counts the facts
    in these projects that are not embedded yet. With a very large backlog it counts those in all projects, up to 5,000.
    It is 0 for a full-text search.
    """

    hits: list[search.Hit]
    terms: list[str]
    ignored: list[str]
    mode: search.Mode
    pending: int
    notes: list[str]
    close: Annotated[bool, Meta(description="False if no fact matches well, so any hits are only the nearest.")] = True
    period: Annotated[Period | None, Meta(description="The period that a time phrase in the query refers to.")] = None
    incomplete: Incomplete = False

    def describe_pending(self) -> str:
        more = " or more" if self.pending >= limits.PENDING_COUNTED_MAX else ""
        return f"not embedded yet, so found only by full-text search: {format_count(self.pending, 'fact')}{more}"


class SearchFacts(FactQuery[SearchResult], frozen=True, kw_only=True):
    """Search facts."""

    top_k: Annotated[int, Meta(description="Maximum number of hits.", ge=1, le=limits.TOP_K_MAX)] = limits.TOP_K_DEFAULT
    min_score: Annotated[float, Meta(description="Leave out hits with a lower score.")] | None = None
    boost: Annotated[
        list[search.Boost], Meta(description="Rank recent or vouched-for facts higher.", max_length=2)
    ] = []
    context: Annotated[
        int, Meta(description="Turns of the same thread to show around each hit.", ge=0, le=limits.CONTEXT_MAX)
    ] = 0
    explain: Annotated[bool, Meta(description="Show each hit's rank and score in every ranking that found it.")] = False
    related: fields.Related = True
    use_cache: Annotated[bool, Meta(description="Set to false to bypass the query cache.")] = True
    consistency: Consistency = "local"

    def check(self) -> None:
        """Raise TooLarge for an overlong query, and Invalid for an empty time range or a non-finite score."""
        super().check()
        if self.min_score is not None and not math.isfinite(self.min_score):
            raise Invalid(f"invalid min_score {self.min_score}", "pass a finite number")


_NO_HITS = SearchResult(hits=[], terms=[], ignored=[], mode="text", pending=0, notes=[], close=False)


@operation(
    "memory.search",
    effect="read",
    runs_on="project",
    method="search",
    returns="hits",
    cli=(Cli("search QUERY", rename={"types": "type", "tags": "tag"}, stdin="query", aliases={"top_k": "limit"}),),
    mcp=Tool("memory", title="Search memory", hidden=("thread",)),
    http=(
        "POST /v1/search",
        "GET /v1/search",
    ),
    access=Access(confined=True),
    steps=Steps(follows_renames=True, joins_prompts=True, repository="facts"),
    private=Private(reads_sources=True),
    remote=Remote(outage_flag="incomplete"),
    terminal=Terminal(lists="hits", empty=lambda _project: _NO_HITS, takes_user=True, needs_embedder=True),
    example={"query": "when do invoices go out", "top_k": 5},
)
async def find(ctx: Context, request: SearchFacts) -> SearchResult:
    """Search the current project's facts and the user's.

    Use plain words; there are no query operators. A time such as "last week" favours facts from then. Search before
    making a decision, in case one exists.
    """
    query = await open_query(ctx, request)
    if not await _may_find_turns(query):
        return await run_query(ctx, request, query)
    from cortex.memory.ops.search import turn_hits  # only a memory with kept conversations needs it

    result = await run_query(ctx, structs.replace(request, explain=True), query)
    wanted = turn_hits.TurnSearch(
        query=query, top_k=request.top_k, context=request.context, min_score=request.min_score
    )
    hits, has_close_turn = await turn_hits.add_turns(wanted, result.hits)
    if not request.explain:
        hits = [structs.replace(hit, explain=[]) for hit in hits]
    close = result.close or has_close_turn
    notes = [note for note in result.notes if note != relevance.FAR_NOTE]
    if hits and not close:
        notes.append(relevance.FAR_NOTE)
    return structs.replace(result, hits=hits, close=close, notes=notes)


async def _may_find_turns(query: OpenQuery) -> bool:
    private = query.sources.private
    if private is None or (query.filters.types and turns.TYPE not in query.filters.types):
        return False
    return await private.database.read(turns.has_kept_turns)


async def run_query(ctx: Context, request: SearchFacts, query: OpenQuery) -> SearchResult:
    run = _search_with_server if ctx.server else _search_cached
    if selects_items(query.filters):
        return await run(ctx, request, query)
    await query.sources.link_new_facts(embeds=request.mode != "text")
    result = await run(ctx, request, query)
    may_be_split = not (result.close or query.filters.projects is None or selects_user_data(query.filters))
    if may_be_split and (split := await spelling.describe_split(ctx, request.project)):
        result = structs.replace(result, notes=[*result.notes, split])
    if result.hits and await learned.has_learned(query.sources):
        result = structs.replace(result, hits=await _add_assessment_caveats(query, result.hits))
    if query.filters.included or ctx.server is not None:
        result = await _label_included(query, result)
    if ctx.server is None and any(has_state(hit.fact, "proposed") for hit in result.hits if hit.fact.caveats):
        result = structs.replace(result, notes=[*result.notes, HOW_TO_VOTE])
    unchecked = [hit.fact for hit in result.hits if hit.fact.meta and not hit.fact.anchors]
    if unchecked and (states := await check_facts(ctx, unchecked)):
        hits = [
            hit if hit.fact.anchors else structs.replace(hit, fact=stored.attach_states(hit.fact, states))
            for hit in result.hits
        ]
        return structs.replace(result, hits=hits)
    return result


def depends_only_on_cached_result(ctx: Context, request: object, result: object) -> bool:
    """Check whether this is a search whose response stays the same for as long as the query cache has its result.

    A later commit may change how a type or an empty project is respelled, or add a note to a poor result.
    """
    if not (isinstance(request, SearchFacts) and isinstance(result, SearchResult)):
        return False
    project = request.project or ctx.caller.project
    return result.close and not request.types and any(hit.fact.project == project for hit in result.hits)


async def _label_included(query: OpenQuery, result: SearchResult) -> SearchResult:
    """Label the included hits and rank them. This follows the cache, since any new fact may override one."""
    names = query.filters.included
    if not any(hit.fact.project in names or is_included(hit.fact) for hit in result.hits):
        return result
    from cortex.memory.recall.included import label_hits  # most projects include none

    hits = await query.sources.read(
        query.filters, lambda files, now: label_hits(files, query.make_view(now), result.hits)
    )
    return structs.replace(result, hits=hits)


async def _add_assessment_caveats(query: OpenQuery, hits: list[search.Hit]) -> list[search.Hit]:
    """Add a model's assessments to the hits. They do not change the ranking."""
    named = await learned.fetch_named(query.sources)

    def read(files: list[FactSource], now: str) -> list[search.Hit]:
        records = open_records(files, query.make_view(now), named)
        if records is None:
            return hits
        return [
            structs.replace(hit, fact=records.add_caveat(hit.fact), later=list(map(records.add_caveat, hit.later)))
            for hit in hits
        ]

    return await query.sources.read(query.filters, read)


async def _search_with_server(ctx: Context, request: SearchFacts, query: OpenQuery) -> SearchResult:
    assert ctx.server is not None, "the caller is a server's client"
    top_k = min(request.top_k + SERVER_SPARE_HITS, limits.TOP_K_MAX)
    remote: SearchResult = await ctx.server(structs.replace(request, top_k=top_k, explain=True))
    from cortex.memory.ops.search.candidates import fetch_candidates  # only a server's client needs it

    hidden = await query.sources.find_hidden_project()
    hits = [
        structs.replace(hit, later=[fact for fact in hit.later if fact.project != hidden])
        for hit in remote.hits
        if hit.fact.project != hidden
    ]
    server = ServerMatches(hits, remote.close and bool(hits), await fetch_candidates(ctx, query, request.top_k))
    result = await _search_uncached(ctx, request, query, server)
    notes = dict.fromkeys([*(note for note in remote.notes if note != relevance.FAR_NOTE), *result.notes])
    return structs.replace(result, mode=remote.mode, notes=list(notes), pending=remote.pending + result.pending)


async def _search_cached(ctx: Context, request: SearchFacts, query: OpenQuery) -> SearchResult:
    if not request.use_cache:
        return await _search_uncached(ctx, request, query, None)
    embedder_problem = ctx.semantic_index.embedder.explain_unavailable()
    slot = CacheSlot(ctx, query, request, embedder_problem)
    if cached := await slot.find(SearchResult, lambda tx, before: _revalidate(tx, ctx, request, query.filters, before)):
        return cached
    return await slot.compute_once(lambda: _search_and_cache(ctx, request, query, slot, embedder_problem))


async def _search_and_cache(
    ctx: Context, request: SearchFacts, query: OpenQuery, slot: CacheSlot, embedder_problem: str | None
) -> SearchResult:
    plan = await plan_search(ctx, query, None, tell=True)
    # A program's own event loop is never blocked, and other modes may load vectors or run a model.
    is_brief = ctx.caller.face == "rest" and plan.mode == "text" and request.top_k <= BRIEF_HITS_MAX
    entry = await query.sources.read(
        query.filters, lambda files, now: _run_search(files, ctx, request, query, plan, now), is_brief=is_brief
    )
    result = entry.answer
    _wake_indexing(query, result)
    # Do not cache a fallback result, because the failure may be temporary. The exception is an embedder that was
    # already known to be unavailable.
    if result.notes in ([], [relevance.FAR_NOTE]) or (embedder_problem is not None and request.mode != "deep"):
        # The note about a missing model is shown only once, so do not cache it.
        if result.notes and ctx.semantic_index.embedder.absent:
            entry = structs.replace(entry, answer=structs.replace(result, notes=[]))
        slot.put(entry)
    return result


async def _search_uncached(
    ctx: Context, request: SearchFacts, query: OpenQuery, server: ServerMatches | None
) -> SearchResult:
    plan = await plan_search(ctx, query, server, tell=True)
    result, _ = await query.sources.read(
        query.filters, lambda files, now: _rank_hits(files, ctx, request, query.make_view(now), plan, now)
    )
    _wake_indexing(query, result)
    return result


def _wake_indexing(query: OpenQuery, result: SearchResult) -> None:
    if result.pending:
        for each in query.sources.contexts:
            each.semantic_index.on_pending_work()  # Another process may have stored facts without embedding them.


def _run_search(
    files: list[FactSource], ctx: Context, request: SearchFacts, query: OpenQuery, plan: SearchPlan, now: str
) -> CachedResult[SearchResult]:
    """Search this snapshot. Also return the data that tells the cache how long the result stays valid."""
    result, ranking = _rank_hits(files, ctx, request, query.make_view(now), plan, now)
    entry = stamp_result(result, files, query, plan, now)
    until = entry.until
    exact = not result.pending or all(is_exact for _, is_exact in _count_pending(files))
    if not exact:
        # An estimated pending count changes with writes to any project, so cache it only briefly.
        until = min(until, times.add_seconds(entry.since, seconds=PENDING_COUNT_CACHE_SECONDS))
    if "recency" in request.boost:
        until = min(until, find_recency_expiry(now))
    # A user has few facts, so each new one changes the scores too much for revalidation.
    # A new fact may also be anchored at a path in the query without sharing any word with it.
    if not query.sources.is_single or selects_user_data(query.filters) or find_paths(request.query):
        return structs.replace(entry, until=until)
    tx, filters = files[0]
    lists = cache_rerank.keep_rankings(tx, ranking, filters.projects, pending=bool(result.pending)) if exact else None
    # Every new fact shifts the scores slightly, so a result that depends on exact scores cannot be revalidated.
    steady = request.min_score is None and request.mode != "deep"
    last = (
        read_last_row(tx)
        if steady and plan.phrase is None and ranking.close and (lists or result.mode == "text")
        else None
    )
    triggers = None
    if last is not None and result.mode != "semantic":
        triggers = list_result_triggers(request.query, [hit.fact.id for hit in result.hits])
    return structs.replace(entry, until=until, last=last, basis=lists and (plan, lists), triggers=triggers)


def _count_pending(files: list[FactSource]) -> list[tuple[int, bool]]:
    if selects_user_data(files[0].filters):
        return [(len(list_own_pending(file, limits.PENDING_COUNTED_MAX)), True) for file in files]
    return [backlog.count_pending_in(tx, filters.projects, filters.reach) for tx, filters in files]


def _summarize_for_cache(request: SearchFacts, cached: CachedResult[SearchResult]) -> CachedAnswer:
    answer = cached.answer
    hits = frozenset(hit.fact.id for hit in answer.hits)
    related = {fact_id for hit in answer.hits for fact_id in hit.similar_to}
    related |= {fact.id for hit in answer.hits for fact in (*hit.context, *hit.later)}
    query = request.query if answer.mode != "semantic" else ""
    return CachedAnswer(
        query=query,
        facts=hits | related,
        hits=hits,
        counted=answer.mode == "text" and bool(request.boost),
        unmatched_up_to=cached.unmatched_up_to,
    )


def _revalidate(
    tx: Tx, ctx: Context, request: SearchFacts, filters: Filters, before: CachedResult[SearchResult]
) -> CachedResult[SearchResult] | None:
    """Update a cached result after facts were added. Return None if a new search is needed."""
    result = before.answer
    added = cache_revalidate.find_harmless_additions(
        tx, _summarize_for_cache(request, before), filters, before.last or 0
    )
    if added is None or before.basis is None:
        return None if added is None else before
    plan, lists = before.basis
    if check_embedder([FactSource(tx, filters)], ctx, plan) is not plan:
        return None
    now = compute_effective_now(tx, ctx.now())
    view = fields.view(request.as_of, request.known_at, now)
    reranked = cache_rerank.rerank(tx, lists, result.hits, added, _build_query(request, plan, now), filters, view)
    pending, exact = backlog.count_pending_in(tx, filters.projects, filters.reach)
    if reranked is None or (pending and not exact):
        return None
    return structs.replace(
        before, answer=structs.replace(result, hits=reranked[0], pending=pending), basis=(plan, reranked[1])
    )


def _rank_hits(
    files: list[FactSource],
    ctx: Context,
    request: SearchFacts,
    view: TimeView,
    initial_plan: SearchPlan,
    now: str,
) -> tuple[SearchResult, search.Ranking]:
    plan, period = resolve_period(files, check_embedder(files, ctx, initial_plan), view)
    wanted = _build_query(request, plan, now)
    hits, parsed, ranking = session_questions.search_with_latest(files, wanted, view)
    if (paths := find_paths(request.query)) and request.min_score is None and not selects_user_data(files[0].filters):
        from cortex.memory.search.anchored_hits import add_anchored_hits  # few queries have a path

        hits, ranking = add_anchored_hits(files, wanted, view, paths, hits, ranking)
    if request.related and not selects_items(files[0].filters):
        hits = _add_related(files, hits, view)
    if request.context:
        hits = [_add_turns(files, hit, view, request.context) for hit in hits]
    if not request.explain:
        hits = [structs.replace(hit, explain=[]) if hit.explain else hit for hit in hits]
    result = SearchResult(
        hits=hits,
        terms=list(parsed.terms) if parsed else [],
        ignored=list(parsed.ignored[: limits.QUERY_TERMS_MAX]) if parsed else [],
        mode=plan.mode,
        pending=sum(count for count, _ in _count_pending(files)) if plan.near else 0,
        notes=[*plan.notes, relevance.FAR_NOTE] if hits and not ranking.close else plan.notes,
        close=bool(hits) and ranking.close,
        period=period,
    )
    return result, ranking


def _build_query(request: SearchFacts, plan: SearchPlan, now: str) -> search.SearchQuery:
    return plan.make_query(
        request.query,
        request.top_k,
        now,
        min_score=request.min_score,
        boosts=tuple(request.boost),
        # A server's hits without raw scores are merged by the cosines in the explanations.
        explains=request.explain or plan.server is not None,
    )


def _add_related(files: list[FactSource], hits: list[search.Hit], view: TimeView) -> list[search.Hit]:
    """Add near duplicates and later facts. A server's hit already has those on the server."""
    # A user's chat messages record what was said, so none of them duplicates or updates another.
    facts = [hit.fact for hit in hits if hit.fact.thread is None or not is_user_project(hit.fact.project)]
    if not facts:
        return hits
    similar: dict[str, list[str]] = {}
    for file in files:
        for fact, ids in zip(facts, near_duplicates.find_similar(file.tx, facts, view), strict=True):
            if ids:
                similar.setdefault(fact.id, []).extend(one for one in ids if _passes_meta(file, one))
    later = later_facts.find_later(files, view, facts)

    def add_to(hit: search.Hit) -> search.Hit:
        similar_to = [*hit.similar_to, *similar.get(hit.fact.id, ())]
        return structs.replace(hit, similar_to=similar_to, later=later.get(hit.fact.id, hit.later))

    return [add_to(hit) if hit.fact.id in similar or hit.fact.id in later else hit for hit in hits]


def _passes_meta(file: FactSource, fact_id: str) -> bool:
    return file.filters.meta is None or file.filters.covers(file.tx, lookup.get_current(file.tx, fact_id))


def _add_turns(files: list[FactSource], hit: search.Hit, view: TimeView, distance: int) -> search.Hit:
    turns = list(hit.context)
    for tx, filters in files:
        neighbours = gated.find_neighbours(tx, filters.reader, hit.fact, view, distance)
        turns += [turn for turn in neighbours if filters.covers(tx, turn)]
    return structs.replace(hit, context=sorted(turns, key=lambda turn: turn.seq or 0))
