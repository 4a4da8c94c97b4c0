"""Reads that query the shared and the private database and merge the results."""

import heapq
import itertools
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from msgspec import structs

from cortex.base import times
from cortex.memory import private_facts
from cortex.memory.model import Fact
from cortex.memory.prompts import selection
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.recall import arranging, briefings
from cortex.memory.recall.arranging import Arrangement
from cortex.memory.recall.briefings import Briefing
from cortex.memory.search import period_ranking, session_questions
from cortex.memory.search.relevance import FAR_NOTE
from cortex.memory.search.search import Hit
from cortex.memory.search.time_phrases import EARLIEST, TimePhrase
from cortex.memory.time_view import Period
from cortex.memory.updates.reading import Source
from cortex.ops import fields
from cortex.ops.private.files import BothFiles
from cortex.ops.search import later_facts
from cortex.ops.search.search import SearchFacts, SearchResult
from cortex.ops.search.search_plan import read_phrase

if TYPE_CHECKING:
    from cortex.ops.search.recall import Recall

# The score bonus for matching all query words. It is added to the cosine similarity.
_WORDS_WEIGHT = 0.35
_FAR_NOTES = frozenset({briefings.NOTHING_CLOSE, briefings.ONLY_NEAREST})


async def search(both: BothFiles, request: SearchFacts) -> SearchResult:
    """Search both databases and merge the hits, preserving each database's order.

    Scores are not comparable across databases, so the merge uses cosine and matched words.
    """
    explained = structs.replace(request, explain=True)
    private: SearchResult = await both.private(explained)
    shared: SearchResult = await both.shared(explained)
    own = {hit.fact.id for hit in private.hits}
    visible = [
        structs.replace(hit, later=[one for one in hit.later if not both.is_hidden(one.project)])
        for hit in shared.hits
        if not both.is_hidden(hit.fact.project) and hit.fact.id not in own
    ]
    lists = [(visible, shared.close and bool(visible)), (private.hits, private.close)]
    close = any(is_close for _, is_close in lists)
    period = _choose_period(
        (shared.period, [hit.fact for hit in visible]), (private.period, [hit.fact for hit in private.hits])
    )
    phrase = _read_phrase(both, request, period)

    def score_hit(hit: Hit) -> float:
        cosine = max((one.score for one in hit.explain if one.list == "vector"), default=0.0)
        words = len({hit.snippet[start:end].lower() for start, end in hit.highlights})
        fit = cosine + _WORDS_WEIGHT * min(1.0, words / max(1, len(shared.terms)))
        return fit if phrase is None else period_ranking.weigh_across_files(phrase, hit.fact, fit)

    # If only one database has close hits, keep the other database's hits only if they share a word with the query.
    candidates = ([hit for hit in hits if is_close or not close or hit.highlights] for hits, is_close in lists)
    hits: list[Hit] = []
    for hit in heapq.merge(*candidates, key=score_hit, reverse=True):
        score = min(hit.score, hits[-1].score) if hits else hit.score
        hits.append(structs.replace(hit, score=score, explain=hit.explain if request.explain else []))
    notes = [note for note in dict.fromkeys([*shared.notes, *private.notes]) if note != FAR_NOTE or not close]
    pending = shared.pending + private.pending
    hits = await _attach_later(both, request, hits[: request.top_k])
    return structs.replace(shared, hits=hits, close=close, notes=notes, pending=pending, period=period)


async def _attach_later(both: BothFiles, request: SearchFacts, hits: list[Hit]) -> list[Hit]:
    """Attach later facts from both databases to the hits. Each database's search found only its own."""
    names = fields.search_projects(both.ctx, request.project, every=request.all_projects)

    def read(sources: list[Source], now: str) -> dict[str, list[Fact]]:
        view = fields.view(request.as_of, request.known_at, now)
        return later_facts.find_later(sources, view, [hit.fact for hit in hits])

    filters = fields.filters(both.ctx, names, [], []).without_false(request.known_at)
    later = await later_facts.read_both_files(both.ctx, filters, read) if hits else None
    return hits if later is None else [structs.replace(hit, later=later.get(hit.fact.id, [])) for hit in hits]


def _choose_period(*results: tuple[Period | None, Sequence[Fact]]) -> Period | None:
    """Choose a period if the databases resolve a phrase like "October" differently. The latest with results wins."""
    periods = [(period, facts) for period, facts in results if period is not None]
    ranked = (
        (any(period.covers(fact.valid_from) for fact in facts), period.until, period) for period, facts in periods
    )
    return max(ranked, key=lambda one: one[:2])[2] if periods else None


def _read_phrase(both: BothFiles, request: "SearchFacts | Recall", period: Period | None) -> TimePhrase | None:
    """Return the query's time phrase, resolved to the chosen period."""
    phrase = read_phrase(request.query or "", request.as_of, request.known_at, both.ctx.now())
    if phrase is None or period is None:
        return None
    return phrase._replace(since=period.since or EARLIEST, until=times.add_seconds(period.until, seconds=1e-6))


def _put_dated_first(
    merged: list[Fact], lists: Sequence[list[Fact]], phrase: TimePhrase, apart: set[str]
) -> list[Fact]:
    """Move each database's top facts for the period to the front, so that undated facts do not separate them."""

    def is_standing(fact: Fact) -> bool:
        return fact.pinned or fact.type == "preference"

    def is_dated(fact: Fact) -> bool:
        return is_standing(fact) or phrase.covers(fact.valid_from) or period_ranking.mentions_time(phrase, fact.content)

    first = {fact.id for facts in lists for fact in itertools.takewhile(is_dated, facts)}
    return sorted(merged, key=lambda fact: (fact.id in apart, not is_standing(fact), fact.id not in first))


async def recall(both: BothFiles, request: "Recall") -> Briefing:
    private: Briefing = await both.private(request)
    shared: Briefing = await both.shared(request)
    is_close = any(_FAR_NOTES.isdisjoint(one.notes) for one in (shared, private))

    def list_facts(briefing: Briefing) -> list[Fact]:
        is_far = is_close and not _FAR_NOTES.isdisjoint(briefing.notes)
        relevant = (fact for fact in briefing.facts if not is_far or fact.pinned or fact.type == "preference")
        return [briefings.restore_fact(fact) for fact in relevant]

    recalled = (*shared.facts, *private.facts)
    apart = {fact.id for fact in recalled if not fact.vouched}
    visible = [fact for fact in list_facts(shared) if not both.is_hidden(fact.project)]
    own = list_facts(private)
    query = (request.query or "").strip()
    wants_sessions = session_questions.asks_for_sessions(query)
    facts = private_facts.merge_facts(visible, own, apart=apart, by_type=not query, wants_sessions=wants_sessions)
    period = _choose_period((shared.period, visible), (private.period, own))
    if (phrase := _read_phrase(both, request, period)) is not None:
        facts = _put_dated_first(facts, (visible, own), phrase, apart)
    notes = (shared if period == shared.period else private).notes
    links = Arrangement(
        facts=facts,
        later={fact.id: fact.later for fact in recalled if fact.later},
        repeats={fact.id: fact.repeats for fact in recalled},
    )
    links = await _link_across_databases(both, request, links, apart)
    if [fact.id for fact in links.facts] == [fact.id for fact in shared.facts]:
        return structs.replace(shared)  # Return a copy, because a server reuses the encoded reply of a cached result.
    omitted = arranging.count_unread(shared.omitted + private.omitted, facts, links)
    merged = briefings.build_briefing(
        links.facts,
        max_tokens=shared.max_tokens,
        now=both.ctx.now(),
        apart=apart,
        notes=[note for note in notes if not (is_close and note in _FAR_NOTES)],
        links=links,
        unread=None if query else omitted,
    )
    return structs.replace(merged, omitted=merged.omitted + omitted, period=period) if query else merged


async def _link_across_databases(
    both: BothFiles, request: "Recall", links: Arrangement, apart: set[str]
) -> Arrangement:

    def read(sources: list[Source], now: str) -> Arrangement:
        return arranging.arrange_facts(sources, fields.view(request.as_of, request.known_at, now), links.facts, apart)

    names = fields.search_projects(both.ctx, request.project, every=request.all_projects)
    filters = fields.filters(both.ctx, names, request.types, request.tags).without_false(request.known_at)
    return (await later_facts.read_both_files(both.ctx, filters, read) if links.facts else None) or links


async def select_hook_facts(both: BothFiles, request: Any) -> HookFacts:
    shared, private = await both.shared(request), await both.private(request)
    merged = private_facts.merge_hook_facts(shared, private, hides_user=both.keeps_user, by_type=request.prompt is None)

    def read(sources: list[Source], now: str) -> HookFacts:
        if request.anchored:
            return selection.link_anchored(sources, now, merged)
        return selection.add_later(sources, now, merged, request.prompt)

    filters = fields.filters(both.ctx, fields.search_projects(both.ctx, request.project, every=False), [], [])
    return (await later_facts.read_both_files(both.ctx, filters, read) if merged.facts else None) or merged
