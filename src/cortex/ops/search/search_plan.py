"""What a query is searched by: its words, and its meaning where that can be had."""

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

# By the name of the embedder. Nothing is known of the cosines of others.
FLOORS = {model_files.ENGLISH.version: Floor(0.21, 0.30), model_files.MULTILINGUAL.version: Floor(0.21, 0.33)}


class SearchPlan(Struct, frozen=True, kw_only=True):
    """What a query is searched by: `near` by meaning, where that can be had; else `notes` says why not."""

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
        """The search by this plan; `options` are further fields of a SearchQuery."""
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
    """The time phrase of a query. "Yesterday" counts from the time that the request looks at."""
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
    """Embed the query where the mode asks for it. Raises where it cannot be and nothing else was asked for.

    `dialogues` says where to look for speakers. It is None for a question about another time: windows and speakers are
    of what is believed now. Unless `tell`, a missing model is not noted, which is done only once.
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
    known = None
    if dialogues is not None and mode != "semantic" and ctx.database.try_read_now(speakers.file_has_turns) is not False:
        known = await ctx.database.read(lambda tx: _find_speakers(tx, dialogues, query))
    # Without the name little may be left of a question, and all of its cosines are low.
    floored = mode != "semantic" and not (known and known.named)
    try:
        near = await ctx.semantic_index.nearest(known.subject if known else query, alike=floored)
    except CortexError as error:
        if mode == "semantic":
            raise
        note = f"searched by words alone: {error}"
        notes = [note] if mode == "deep" else await ctx.semantic_index.notes(note) if tell else []
        return structs.replace(plan, notes=notes)
    if ctx.caller.alone:
        # No other process may be there to do it.
        await ctx.semantic_index.settle_if_possible(ctx.progress, for_ms=EMBED_BEFORE_SEARCH_MS)
    understood = ctx.semantic_index.embedder.knows_words(query)
    floor = FLOORS.get(ctx.semantic_index.embedder.name or "") if floored else None
    plan = structs.replace(plan, mode=mode, near=near, speakers=known, floor=floor, understood=understood)
    return await _add_reranker(ctx, plan) if mode == "deep" else plan


async def _add_reranker(ctx: Context, plan: SearchPlan) -> SearchPlan:
    try:
        return structs.replace(plan, rerank=await ctx.semantic_index.open_reranker(ctx.settings))
    except CortexError as error:
        return structs.replace(plan, mode="hybrid", notes=[f"searched without reranking: {error}"])


def _find_speakers(tx: Tx, filters: Filters, query: str) -> Speakers:
    return speakers.find_speakers(tx, projects.find_numbers(tx, filters.projects, filters.reach), query)


def speakers_changed(tx: Tx, plan: SearchPlan, filters: Filters, query: str) -> bool:
    """Whether this snapshot has other speakers than the plan was made with. Such an answer is not cached."""
    if not plan.windows or plan.mode in {"text", "semantic"} or not speakers.file_has_turns(tx):
        return False
    return _find_speakers(tx, filters, query).known != (plan.speakers.known if plan.speakers else frozenset())


def settle_period(tx: Tx, plan: SearchPlan, filters: Filters, view: TimeView) -> tuple[SearchPlan, Period | None]:
    """The plan with one reading of its time phrase, and that period."""
    phrase = period_ranking.choose_reading(tx, plan.phrase, filters, view)
    if phrase is None:
        return plan, None
    return structs.replace(plan, phrase=phrase), period_ranking.describe_period(phrase)


def check_embedder(tx: Tx, ctx: Context, sought: SearchPlan) -> SearchPlan:
    """What can be searched in this snapshot: words alone, where its vectors were made by another embedder.

    Raises Unavailable where nothing but meaning was asked for.
    """
    other = ctx.semantic_index.made_by_another(tx) if sought.near is not None else None
    if other is None:
        return sought
    told, hint = f"the vectors of this file were made by {other}", "`cortex embed` makes them anew"
    if sought.mode == "semantic":
        raise Unavailable(told, hint)
    note = f"searched by words alone: {told}; {hint}"
    return structs.replace(sought, mode="text", near=None, speakers=None, rerank=None, notes=[*sought.notes, note])
