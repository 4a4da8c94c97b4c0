"""The plan for a search: full-text, plus semantic if an embedder is available."""

import warnings
from collections.abc import Sequence
from typing import Any

from msgspec import Struct, structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.errors import CortexError, Unavailable
from cortex.memory.background import backlog
from cortex.memory.embed import model_files
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import Period, TimeView
from cortex.memory.index.fuse import Fusion
from cortex.memory.index.vector_query import VectorSearch
from cortex.memory.ops.search.fact_query import OpenQuery
from cortex.memory.ops.sources import Sources
from cortex.memory.search import period_ranking, search, speakers
from cortex.memory.search.application_scope import selects_items, selects_user_data
from cortex.memory.search.query import ServerMatches
from cortex.memory.search.relevance import Floor
from cortex.memory.search.reranking import ScoreTexts
from cortex.memory.search.speakers import Speakers
from cortex.memory.search.time_phrases import TimePhrase
from cortex.ops.context import Context

EMBED_BEFORE_SEARCH_MS = 1_000
# A user's search first embeds up to this many of that user's facts, for about this long.
EMBED_BEFORE_SEARCH_TASKS = 2 * limits.BATCH_FACTS_MAX
EMBED_OWN_FACTS_MS = 10_000

# Cosine thresholds by embedder name. Other embedders get no threshold, because their scales are unknown.
FLOORS = {model_files.ENGLISH.version: Floor(0.21, 0.30), model_files.MULTILINGUAL.version: Floor(0.21, 0.33)}


class SearchPlan(Struct, frozen=True, kw_only=True):
    """The plan for one query. `near` has each source's semantic search. If that is unavailable, `notes` says why."""

    mode: search.Mode
    near: dict[int, VectorSearch]
    notes: list[str]
    fusion: Fusion
    windows: bool = False
    speakers: Speakers | None = None
    understood: bool = True
    floor: Floor | None = None
    rerank: ScoreTexts | None = None
    phrase: TimePhrase | None = None
    server: ServerMatches | None = None

    def make_query(self, query: str, top_k: int, now: str, **options: Any) -> search.SearchQuery:
        return search.SearchQuery(
            query=query,
            mode=self.mode,
            top_k=top_k,
            near=self.near,
            now=now,
            fusion=self.fusion,
            windows=self.windows,
            speakers=self.speakers,
            understood=self.understood,
            floor=self.floor,
            rerank=self.rerank,
            phrase=self.phrase,
            server=self.server,
            **options,
        )


async def plan_search(ctx: Context, query: OpenQuery, server: ServerMatches | None, *, tell: bool) -> SearchPlan:
    """Plan a search, embedding the query if the mode needs it. An embedding error is raised only in semantic mode.

    With `tell`, add the one-time note about a missing model.
    """
    request = query.request
    mode = request.mode
    words = period_ranking.choose_words(request.query, query.phrase)
    is_items = selects_items(query.filters)
    # Windows and speakers cover only current facts.
    windows = not (request.as_of or request.known_at or is_items)
    plan = SearchPlan(
        mode="text",
        near={},
        notes=[],
        fusion=ctx.settings.search_fusion,
        windows=windows,
        phrase=query.phrase,
        server=server,
    )
    if mode == "text":
        return plan
    speaker_info = await _find_speakers(query, words, server) if windows and mode != "semantic" else None
    # Little of the query may remain without the speaker's name. All cosines are then low, so use no threshold.
    uses_floor = mode != "semantic" and not (speaker_info and speaker_info.named)
    # A framework expects its store to rank every item.
    uses_floor = uses_floor and not is_items
    try:
        near = await prepare_searches(query.sources, speaker_info.subject if speaker_info else words, alike=uses_floor)
    except CortexError as error:
        if mode == "semantic":
            raise
        note = f"used full-text search only: {error}"
        if ctx.caller.face == "python" and ctx.caller.grant.is_user_view and not ctx.semantic_index.embedder.unwanted:
            # A view returns the hits without the notes.
            warnings.warn(f"Cortex {note}", stacklevel=1)
        notes = [note] if mode == "deep" else await ctx.semantic_index.filter_fallback_note(note) if tell else []
        return structs.replace(plan, notes=notes)
    if selects_user_data(query.filters):
        await _embed_own_facts(query)
    # This matters only for the threshold, and for the weights of a query that is not ASCII.
    understood = (request.query.isascii() and not uses_floor) or ctx.semantic_index.embedder.knows_words(words)
    floor = FLOORS.get(ctx.semantic_index.embedder.name or "") if uses_floor else None
    plan = structs.replace(plan, mode=mode, near=near, speakers=speaker_info, floor=floor, understood=understood)
    return await _add_reranker(ctx, plan) if mode == "deep" else plan


async def prepare_searches(sources: Sources, text: str, *, alike: bool) -> dict[int, VectorSearch]:
    """Map each source's position to its search for vectors near a text. Raises a CortexError if embedding fails."""
    near = {}
    for place, ctx in enumerate(sources.contexts):
        near[place] = await ctx.semantic_index.prepare_search(text, alike=alike)
        if ctx.caller.alone:
            # There may be no other process to embed pending facts.
            await ctx.semantic_index.try_embed_pending(ctx.progress, for_ms=EMBED_BEFORE_SEARCH_MS)
    return near


async def _embed_own_facts(query: OpenQuery) -> None:
    """Embed the facts that the user has just stored. A large backlog is left to the indexing thread."""

    def list_few(tx: Tx) -> list[int]:
        pending = list_own_pending(FactSource(tx, query.filters), EMBED_BEFORE_SEARCH_TASKS + 1)
        return pending if len(pending) <= EMBED_BEFORE_SEARCH_TASKS else []

    await query.sources.contexts[0].semantic_index.embed_revisions(list_few, for_ms=EMBED_OWN_FACTS_MS)


def list_own_pending(source: FactSource, limit: int) -> list[int]:
    """Return the revisions that await embedding, among the user data that the source's filters select."""
    tx, filters = source
    if not backlog.has_pending(tx):
        return []
    return backlog.list_pending_in(tx, filters.find_project_numbers(tx) or (), limit)


async def _add_reranker(ctx: Context, plan: SearchPlan) -> SearchPlan:
    try:
        return structs.replace(plan, rerank=await ctx.semantic_index.open_reranker(ctx.settings))
    except CortexError as error:
        return structs.replace(plan, mode="hybrid", notes=[f"searched without reranking: {error}"])


async def _find_speakers(query: OpenQuery, words: str, server: ServerMatches | None) -> Speakers | None:
    remote = server.candidates.speakers if server and server.candidates else None
    if all(ctx.database.try_read_now(speakers.has_any_turns) is False for ctx in query.sources.contexts):
        return remote
    known = await query.sources.read(query.filters, lambda files, _now: _list_speakers(files))
    return speakers.find_speakers(known.union(remote.known if remote else ()), words)


def _list_speakers(files: Sequence[FactSource]) -> frozenset[str]:
    known: set[str] = set()
    for tx, filters in files:
        if speakers.has_any_turns(tx):
            known |= speakers.list_speakers(tx, filters.find_project_numbers(tx))
    return frozenset(known)


def speakers_changed(files: Sequence[FactSource], plan: SearchPlan) -> bool:
    """Check whether the speakers have changed since the plan was made. If so, the result must not be cached."""
    if not plan.windows or plan.mode in {"text", "semantic"}:
        return False
    return _list_speakers(files) != (plan.speakers.known if plan.speakers else frozenset())


def resolve_period(files: Sequence[FactSource], plan: SearchPlan, view: TimeView) -> tuple[SearchPlan, Period | None]:
    """Choose one interpretation of the plan's time phrase. Return the updated plan and that period."""
    remote = [hit.fact for hit in plan.server.hits] if plan.server else []
    phrase = period_ranking.choose_reading(files, plan.phrase, view, remote)
    if phrase is None:
        return plan, None
    return structs.replace(plan, phrase=phrase), period_ranking.describe_period(phrase)


def check_embedder(files: Sequence[FactSource], ctx: Context, plan: SearchPlan) -> SearchPlan:
    """Fall back to full-text search in each database whose vectors come from a different embedder.

    Raises Unavailable in semantic mode, which has no fallback.
    """
    foreign = {place: ctx.semantic_index.find_foreign_embedder(files[place].tx) for place in plan.near}
    other = next(filter(None, foreign.values()), None)
    if other is None:
        return plan
    message = f"the stored vectors were computed by a different embedder, {other}"
    hint = "run `cortex embed` to recompute them"
    if plan.mode == "semantic":
        raise Unavailable(message, hint)
    note = f"used full-text search only: {message}; {hint}"
    if near := {place: each for place, each in plan.near.items() if foreign[place] is None}:
        return structs.replace(plan, near=near, notes=[*plan.notes, note])
    return structs.replace(plan, mode="text", near={}, speakers=None, rerank=None, notes=[*plan.notes, note])
