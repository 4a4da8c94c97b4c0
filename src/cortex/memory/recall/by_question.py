"""The briefing for a query: pinned facts and preferences, which apply to every task, then the matching facts."""

from collections.abc import Sequence
from functools import partial

from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory import lookup
from cortex.memory.anchors.briefing import BriefingAnchors
from cortex.memory.model import Fact
from cortex.memory.recall import arranging, briefings, essentials, fading, ranks
from cortex.memory.search import search, session_questions
from cortex.memory.time_view import TimeView
from cortex.memory.updates.reading import Source

# If no fact is close to the query, show only this many of the nearest instead of filling the budget.
FAR_FACTS_MAX = 5


def brief_on_question(
    tx: Tx,
    wanted: search.SearchQuery,
    filters: lookup.Filters,
    view: TimeView,
    *,
    max_tokens: int,
    notes: Sequence[str],
    anchors: BriefingAnchors,
) -> briefings.Briefing:
    """Build the briefing within `max_tokens`. A long fact is reduced to the passage that matches the query."""
    close = False
    sources = [Source(tx, filters)]

    def find(within: lookup.Filters) -> list[Fact]:
        nonlocal close
        facts, any_close = session_questions.search_beginnings(tx, wanted, within, view, chars=limits.RECALL_FACT_CHARS)
        close |= any_close
        facts = _rank_lasting_first(sources, view, facts, wanted.query)
        return facts if any_close else facts[:FAR_FACTS_MAX]

    matches, apart = briefings.collect(
        tx, session_questions.exclude_sessions(filters), wanted.top_k, find, max_tokens=max_tokens
    )
    lasting = _find_standing(tx, filters, view, max_tokens // briefings.LASTING_PART, wanted.now)
    first = {fact.id for fact in lasting}
    others = [fact for fact in matches if fact.id not in first]
    warning = briefings.ONLY_NEAREST if others else briefings.NOTHING_CLOSE
    arranged = arranging.arrange_facts(sources, view, anchors.add_nearby([*lasting, *others], apart), apart)
    return briefings.build_briefing(
        anchors.attach_states(arranged.facts),
        max_tokens=max_tokens,
        now=wanted.now,
        apart=apart,
        notes=notes if anchors.nearby or (matches and close) else [warning, *notes],
        passage=partial(search.find_passage, tx, wanted),
        links=arranged,
    )


def _rank_lasting_first(sources: list[Source], view: TimeView, facts: list[Fact], query: str) -> list[Fact]:
    """Put facts before episodes, unless the query asks what was done. Keep a recent status only if it ranks first."""
    lasting, passing = fading.split_faded(sources, view, facts)
    if not session_questions.asks_for_sessions(query):
        lasting.sort(key=ranks.is_episode)
    best = [fact for fact in passing[:1] if fact is facts[0]]
    return [*lasting[:1], *best, *lasting[1:]] if lasting else passing


def _find_standing(tx: Tx, filters: lookup.Filters, view: TimeView, max_tokens: int, now: str) -> list[Fact]:
    """Return the pinned facts and preferences that fit. Unvouched ones appear only if they match the query."""
    vouched = structs.replace(filters, vouched=True)
    facts = essentials.find_pinned(tx, vouched, view)
    if not filters.types or "preference" in filters.types:
        preferences = structs.replace(vouched, types=("preference",))
        facts += [
            fact
            for fact in essentials.select_essentials(tx, preferences, view, max_tokens=max_tokens).facts
            if not fact.pinned
        ]
    fitting = {fact.id for fact in briefings.build_briefing(facts, max_tokens=max_tokens, now=now).facts}
    return [fact for fact in facts if fact.id in fitting]
