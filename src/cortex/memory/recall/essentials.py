"""What matters without a question: what guides work, what is recent, and how the last session went."""

import itertools
from collections.abc import Sequence
from datetime import datetime

from msgspec import structs

from cortex import limits, times, token_count
from cortex.db.connect import Tx
from cortex.memory import kept_sessions, lookup
from cortex.memory.anchors.briefing import BriefingAnchors
from cortex.memory.lookup import Filters
from cortex.memory.model import Fact
from cortex.memory.recall import briefings, fact_lines
from cortex.memory.recall.briefings import Briefing
from cortex.memory.time_view import TimeView

# Among how many episodes the last session is looked for.
RECALL_EPISODES_LOOKED = 10


def brief_essentials(
    tx: Tx,
    filters: Filters,
    view: TimeView,
    *,
    max_tokens: int,
    now: str,
    notes: Sequence[str] = (),
    anchors: BriefingAnchors | None = None,
) -> Briefing:
    """The briefing for whoever asks nothing in particular."""
    facts, apart = essential_facts(tx, filters, view, max_tokens=max_tokens, now=now)
    facts = anchors.arrange(facts, apart) if anchors else facts
    return briefings.build_briefing(facts, max_tokens=max_tokens, now=now, apart=apart, notes=notes)


def essential_facts(
    tx: Tx, filters: Filters, view: TimeView, *, max_tokens: int, now: str
) -> tuple[list[Fact], frozenset[str]]:
    """The facts that matter, in their order: what guides work, then what happened. Also the ids of those set apart.

    Of the sessions that hooks kept, the last one is told. It comes first where the others may leave no room for it.
    """
    filters = filters.without_false(view.known_at)
    most = briefings.capacity(max_tokens)
    narrow = filters if filters.types else structs.replace(filters, sessions="without")
    found, apart = briefings.collect(
        tx, narrow, most, lambda these: _by_rank(tx, these, view, most), max_tokens=max_tokens
    )
    if filters.types:
        return found, apart
    moment, kept_free = times.parse(now), max_tokens // briefings.LASTING_PART
    last = _last_session(tx, filters, view, moment, kept_free)
    if last is None:
        return found, apart
    found = [fact for fact in found if fact.id != last.id]
    before = list(itertools.takewhile(lambda fact: fact.type != last.type and fact.id not in apart, found))
    used = itertools.accumulate(1 + token_count.count(line) for line in fact_lines.format_facts(before, moment))
    place = len(before) if all(each <= max_tokens - kept_free for each in used) else 0
    return [*found[:place], last, *found[place:]], apart


def _last_session(tx: Tx, filters: Filters, view: TimeView, moment: datetime, most: int) -> Fact | None:
    """The last session in which something was done, if it can be told in so many tokens."""
    sessions = structs.replace(filters, types=(kept_sessions.TYPE,), vouched=True)
    happened = (
        fact
        for fact in _by_rank(tx, sessions, view, RECALL_EPISODES_LOOKED)
        # A turn of an imported dialogue is no session.
        if fact.thread is None and not kept_sessions.is_idle(fact.key, fact.content)
    )
    return next((fact for fact in happened if token_count.count(fact_lines.format_line(fact, moment)) <= most), None)


def _by_rank(tx: Tx, filters: Filters, view: TimeView, limit: int) -> list[Fact]:
    return lookup.ranked_facts(
        tx,
        filters,
        view,
        ranks=briefings.RANKS,
        other=briefings.RANK_OTHER,
        limit=limit,
        chars=limits.RECALL_FACT_CHARS,
    )
