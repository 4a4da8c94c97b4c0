"""The briefing for a question: lasting preferences first, since they hold for every task, then what fits it."""

from collections.abc import Sequence
from functools import partial

from msgspec import structs

from cortex import limits
from cortex.db.connect import Tx
from cortex.memory import lookup
from cortex.memory.anchors.briefing import BriefingAnchors
from cortex.memory.model import Fact
from cortex.memory.recall import briefings
from cortex.memory.search import search, session_questions
from cortex.memory.time_view import TimeView

# Where nothing is close, the nearest facts are not worth a whole budget.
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
    """The briefing within `max_tokens`. Of a fact that is too long it has the passage that fits the question."""
    close = False

    def find(within: lookup.Filters) -> list[Fact]:
        nonlocal close
        facts, any_close = session_questions.search_beginnings(tx, wanted, within, view, chars=limits.RECALL_FACT_CHARS)
        close |= any_close
        return facts if any_close else facts[:FAR_FACTS_MAX]

    found, apart = briefings.collect(
        tx, session_questions.set_apart(filters), wanted.top_k, find, max_tokens=max_tokens
    )
    lasting = _find_preferences(tx, filters, view, max_tokens // briefings.LASTING_PART, wanted.now)
    first = {fact.id for fact in lasting}
    others = [fact for fact in found if fact.id not in first]
    warning = briefings.ONLY_NEAREST if others else briefings.NOTHING_CLOSE
    return briefings.build_briefing(
        anchors.arrange([*lasting, *others], apart),
        max_tokens=max_tokens,
        now=wanted.now,
        apart=apart,
        notes=notes if anchors.nearby or (found and close) else [warning, *notes],
        passage=partial(search.find_passage, tx, wanted),
    )


def _find_preferences(tx: Tx, filters: lookup.Filters, view: TimeView, max_tokens: int, now: str) -> list[Fact]:
    """As many as fit. A preference that nobody vouches for holds for no other task than the one that it fits."""
    if filters.types and "preference" not in filters.types:
        return []
    facts = lookup.ranked_facts(
        tx,
        structs.replace(filters, types=("preference",), vouched=True),
        view,
        ranks=briefings.RANKS,
        other=briefings.RANK_OTHER,
        limit=limits.RECALL_FACTS_MAX,
        chars=limits.RECALL_FACT_CHARS,
    )
    fitting = {fact.id for fact in briefings.build_briefing(facts, max_tokens=max_tokens, now=now).facts}
    return [fact for fact in facts if fact.id in fitting]
