"""The briefing for a query: pinned facts and preferences, which apply to every task, then the matching facts."""

from collections.abc import Sequence
from functools import partial

from cortex.base import limits
from cortex.base.rule_scopes import Viewpoint
from cortex.memory.anchors.briefing import BriefingAnchors
from cortex.memory.gate.sources import FactSource, change_readers, keep_vouched, narrow_sources
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.recall import arranging, briefings, essentials, fading, ranks
from cortex.memory.recall.arranging import NOTHING, Selection
from cortex.memory.search import search, session_languages, session_questions

# If no fact is close to the query, show only this many of the nearest instead of filling the budget.
FAR_FACTS_MAX = 5
_NOTE_RANK_MAX = 3
# A longer session is reduced to its title and the lines that match, even if the budget has room for it.
_WHOLE_SESSION_CHARS = 1_000


def brief_on_question(
    sources: Sequence[FactSource],
    wanted: search.SearchQuery,
    view: TimeView,
    remote: Selection,
    *,
    max_tokens: int,
    notes: Sequence[str],
    anchors: BriefingAnchors,
    included: Selection = NOTHING,
) -> briefings.Briefing:
    """Build the briefing within `max_tokens`. A long fact is reduced to the passage that matches the query."""
    searched = [FactSource(tx, session_questions.exclude_sessions(filters)) for tx, filters in sources]
    matches, close = _find_matches(searched, wanted, view, remote)
    if included.facts and not close:
        matches = []  # the included facts are close
    apart = briefings.find_unvouched(sources, matches).union(remote.unvouched, included.unvouched)
    if len(matches) == wanted.top_k and wanted.top_k - len(apart) < briefings.estimate_capacity(max_tokens):
        # Otherwise a prolific unvouched agent would crowd out everyone else.
        vouched, _ = _find_matches(keep_vouched(searched), wanted, view, remote)
        matches = [*vouched, *(fact for fact in matches if fact.id in apart)][: wanted.top_k]
    matches.sort(key=lambda fact: fact.id in apart)
    lasting = _find_standing(sources, view, remote, max_tokens // briefings.LASTING_PART, wanted.now)
    first = {fact.id for fact in lasting}
    others = [fact for fact in matches if fact.id not in first]
    warning = briefings.ONLY_NEAREST if others else briefings.NOTHING_CLOSE
    arranged = arranging.arrange_facts(sources, view, anchors.add_nearby([*lasting, *others], apart), apart)
    arranged = arranging.finish_arrangement(sources, view, arranged, remote)
    return briefings.build_briefing(
        list({fact.id: fact for fact in (*anchors.attach_states(arranged.facts), *included.facts)}.values()),
        max_tokens=max_tokens,
        now=wanted.now,
        apart=apart,
        notes=notes if anchors.nearby or included.facts or (matches and close) else [warning, *notes],
        passage=partial(search.find_passage, sources, wanted),
        focused=() if session_questions.asks_for_latest(wanted) else set(_list_long_sessions(matches)),
        links=arranging.add_links(arranged, included),
    )


def select_close(sources: Sequence[FactSource], wanted: search.SearchQuery, view: TimeView) -> Selection:
    """Select the matches of included projects, or nothing if none is close. Their pins and preferences must match."""
    matches, close = _find_matches(sources, wanted, view, NOTHING)
    if not close:
        return NOTHING
    apart = briefings.find_unvouched(sources, matches)
    arranged = arranging.arrange_facts(sources, view, matches, apart)
    arranged = arranging.finish_arrangement(sources, view, arranged, NOTHING)
    return Selection(facts=arranged.facts, later=arranged.later, repeats=arranged.repeats, unvouched=sorted(apart))


def _list_long_sessions(facts: list[Fact]) -> list[str]:
    return [fact.id for fact in facts if ranks.is_session(fact) and len(fact.content) > _WHOLE_SESSION_CHARS]


def _find_matches(
    sources: Sequence[FactSource], wanted: search.SearchQuery, view: TimeView, remote: Selection
) -> tuple[list[Fact], bool]:
    """Return the matching facts, and whether any is close."""
    hits, _, ranking = session_questions.search_with_latest(sources, wanted, view, chars=limits.RECALL_FACT_CHARS)
    facts = _complete_best_note(sources, view, [hit.fact for hit in hits], wanted.query, remote)
    facts = arranging.prepare_matches(sources, view, facts, remote)
    facts = _rank_lasting_first(sources, view, facts, wanted.query)
    return facts if ranking.close else facts[:FAR_FACTS_MAX], ranking.close


def _complete_best_note(
    sources: Sequence[FactSource], view: TimeView, facts: list[Fact], query: str, remote: Selection
) -> list[Fact]:
    """Follow the best section with the rest of its note, if it is among the first few facts."""
    best = next(filter(ranks.is_document_part, facts[:_NOTE_RANK_MAX]), None)
    if best is None:
        return facts
    from cortex.memory.recall import notes  # many memories have no documents

    place = facts.index(best)
    note = notes.read_note(sources, view, best, query, remote.facts)
    return list({fact.id: fact for fact in (*facts[:place], best, *note, *facts[place:])}.values())


def _rank_lasting_first(sources: Sequence[FactSource], view: TimeView, facts: list[Fact], query: str) -> list[Fact]:
    """Put facts before the episodes that no hook saved, unless the query asks what was done.

    Keep a recent status only if it ranks first.
    """
    lasting, passing = fading.split_faded(sources, view, facts, is_asked=True)
    if not session_languages.asks_what_was_done(query):
        lasting.sort(key=lambda fact: ranks.is_episode(fact) and not ranks.is_session(fact))
    best = [fact for fact in passing[:1] if fact is facts[0]]
    return [*lasting[:1], *best, *lasting[1:]] if lasting else passing


def _find_standing(
    sources: Sequence[FactSource], view: TimeView, remote: Selection, max_tokens: int, now: str
) -> list[Fact]:
    """Return the pins, the user's repeats and the preferences that fit. Unvouched ones must match the query."""
    vouched = keep_vouched(sources)
    if viewpoint := sources[0].filters.reader.viewpoint:
        vouched = change_readers(vouched, viewpoint=Viewpoint(viewpoint.folder))
    facts = essentials.find_pinned(vouched, view)
    facts += filter(ranks.is_repeated, essentials.find_stated(vouched, view, remote))
    types = sources[0].filters.types
    if not types or "preference" in types:
        preferences = narrow_sources(vouched, types=("preference",))
        selected = essentials.select_essentials(
            preferences, view, Selection(facts=[], named=remote.named), max_tokens=max_tokens
        )
        facts += [fact for fact in selected.facts if not fact.pinned]
    if others := [fact for fact in remote.facts if ranks.is_standing(fact) and fact.id not in remote.unvouched]:
        facts = essentials.order_by_rank(facts, others, ())
    facts = arranging.prepare_matches(sources, view, facts, remote)
    fitting = {fact.id for fact in briefings.build_briefing(facts, max_tokens=max_tokens, now=now).facts}
    return [fact for fact in facts if fact.id in fitting]
