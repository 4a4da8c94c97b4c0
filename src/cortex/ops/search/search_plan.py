"""The plan for a search: full-text, plus semantic if an embedder is available."""

from typing import Any

from msgspec import Struct, structs

from cortex.db.connect import Tx
from cortex.errors import CortexError, Unavailable
from cortex.memory import projects
from cortex.memory.lookup import Filters
from cortex.memory.search import period_ranking, search, speakers
from cortex.memory.search.relevance import Floor
from cortex.memory.search.reranking import ScoreTexts
from cortex.memory.search.speakers import Speakers
from cortex.memory.search.time_phrases import TimePhrase, find_time_phrase
from cortex.memory.time_view import Period, TimeView
from cortex.ops.context import Context
from cortex.retrieval.embed import model_files
from cortex.retrieval.index.fuse import Fusion

EMBED_BEFORE_SEARCH_MS = 1_000

# Cosine thresholds by embedder name. Other embedders get no threshold, because their scales are unknown.
FLOORS = {model_files.ENGLISH.version: Floor(0.21, 0.30), model_files.MULTILINGUAL.version: Floor(0.21, 0.33)}


class SearchPlan(Struct, frozen=True, kw_only=True):
    """The plan for one query. `near` is its semantic search. If that is unavailable, `notes` says why."""

    mode: search.Mode
    near: Any
    notes: list[str]
    fusion: Fusion
    windows: bool = False
    speakers: Speakers | None = None
    understood: bool = True
    floor: Floor | None = None
    rerank: ScoreTexts | None = None
    phrase: TimePhrase | None = None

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
            **options,
        )


def read_phrase(query: str, as_of: str | None, known_at: str | None, now: str) -> TimePhrase | None:
    """Find the time phrase in a query. "Yesterday" is relative to the request's `as_of` or `known_at`."""
    return find_time_phrase(query, as_of or min(known_at or now, now))


async def embed_query(
    ctx: Context,
    query: str,
    mode: search.Mode,
    *,
    dialogues: Filters | None = None,
    tell: bool = True,
    phrase: TimePhrase | None = None,
) -> SearchPlan:
    """Plan a search, embedding the query if the mode needs it. An embedding error is raised only in semantic mode.

    `dialogues` selects the facts in which to look for speakers. Pass None for a query about another time, because
    windows and speakers cover only current facts. With `tell`, add the one-time note about a missing model.
    """
    query = period_ranking.choose_words(query, phrase)
    plan = SearchPlan(
        mode="text",
        near=None,
        notes=[],
        fusion=ctx.settings.search_fusion,
        windows=dialogues is not None,
        phrase=phrase,
    )
    if mode == "text":
        return plan
    speaker_info = None
    if dialogues is not None and mode != "semantic" and ctx.database.try_read_now(speakers.has_any_turns) is not False:
        speaker_info = await ctx.database.read(lambda tx: _find_speakers(tx, dialogues, query))
    # Little of the query may remain without the speaker's name. All cosines are then low, so use no threshold.
    uses_floor = mode != "semantic" and not (speaker_info and speaker_info.named)
    try:
        near = await ctx.semantic_index.prepare_search(
            speaker_info.subject if speaker_info else query, alike=uses_floor
        )
    except CortexError as error:
        if mode == "semantic":
            raise
        note = f"used full-text search only: {error}"
        notes = [note] if mode == "deep" else await ctx.semantic_index.filter_fallback_note(note) if tell else []
        return structs.replace(plan, notes=notes)
    if ctx.caller.alone:
        # There may be no other process to embed pending facts.
        await ctx.semantic_index.try_embed_pending(ctx.progress, for_ms=EMBED_BEFORE_SEARCH_MS)
    understood = ctx.semantic_index.embedder.knows_words(query)
    floor = FLOORS.get(ctx.semantic_index.embedder.name or "") if uses_floor else None
    plan = structs.replace(plan, mode=mode, near=near, speakers=speaker_info, floor=floor, understood=understood)
    return await _add_reranker(ctx, plan) if mode == "deep" else plan


async def _add_reranker(ctx: Context, plan: SearchPlan) -> SearchPlan:
    try:
        return structs.replace(plan, rerank=await ctx.semantic_index.open_reranker(ctx.settings))
    except CortexError as error:
        return structs.replace(plan, mode="hybrid", notes=[f"searched without reranking: {error}"])


def _find_speakers(tx: Tx, filters: Filters, query: str) -> Speakers:
    return speakers.find_speakers(tx, projects.find_numbers(tx, filters.projects, filters.reach), query)


def speakers_changed(tx: Tx, plan: SearchPlan, filters: Filters, query: str) -> bool:
    """Check whether the speakers have changed since the plan was made. If so, the result must not be cached."""
    if not plan.windows or plan.mode in {"text", "semantic"} or not speakers.has_any_turns(tx):
        return False
    return _find_speakers(tx, filters, query).known != (plan.speakers.known if plan.speakers else frozenset())


def resolve_period(tx: Tx, plan: SearchPlan, filters: Filters, view: TimeView) -> tuple[SearchPlan, Period | None]:
    """Choose one interpretation of the plan's time phrase. Return the updated plan and that period."""
    phrase = period_ranking.choose_reading(tx, plan.phrase, filters, view)
    if phrase is None:
        return plan, None
    return structs.replace(plan, phrase=phrase), period_ranking.describe_period(phrase)


def check_embedder(tx: Tx, ctx: Context, plan: SearchPlan) -> SearchPlan:
    """Fall back to full-text search if the stored vectors come from a different embedder.

    Raises Unavailable in semantic mode, which has no fallback.
    """
    other = ctx.semantic_index.find_foreign_embedder(tx) if plan.near is not None else None
    if other is None:
        return plan
    message, hint = (
        f"the stored vectors were computed by a different embedder, {other}",
        "run `cortex embed` to recompute them",
    )
    if plan.mode == "semantic":
        raise Unavailable(message, hint)
    note = f"used full-text search only: {message}; {hint}"
    return structs.replace(plan, mode="text", near=None, speakers=None, rerank=None, notes=[*plan.notes, note])
