"""Arrangement of ranked facts for a briefing. Repeats are collapsed, and each fact follows its updates."""

import functools
from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct, structs

from cortex.memory.anchors import stored
from cortex.memory.model import Fact
from cortex.memory.recall import fading
from cortex.memory.time_view import TimeView
from cortex.memory.updates import reading
from cortex.memory.updates.openers import are_same_words
from cortex.memory.updates.reading import Source

# If more later facts than this update a fact, only the newest fact of each chain is shown.
LATER_MAX = 3
_ROUNDS_MAX = 3


class Arrangement(Struct, frozen=True, kw_only=True):
    """Facts in display order.

    `later` maps a fact's id to the ids of later facts on its subject, newest first. They precede it in `facts`.
    `repeats` maps a fact's id to the number of omitted facts that say the same.
    """

    facts: list[Fact]
    later: dict[str, list[str]] = {}
    repeats: dict[str, int] = {}


class Selection(Arrangement, frozen=True, kw_only=True):
    """The facts for a briefing before it is written. `unread` is the number of further facts."""

    unvouched: list[str] = []
    notes: list[str] = []
    unread: int = 0


NOTHING = Selection(facts=[])


def add_links(arranged: Arrangement, remote: Arrangement) -> Arrangement:
    """Add the links that a server found among its facts. No local database has them."""
    if not remote.facts:
        return arranged
    facts = put_later_first(arranged.facts, remote)
    return Arrangement(facts=facts, later=remote.later | arranged.later, repeats=remote.repeats | arranged.repeats)


def arrange_facts(
    sources: Sequence[Source], view: TimeView, facts: Sequence[Fact], apart: Collection[str] = ()
) -> Arrangement:
    wordings = reading.read_wordings([_restrict_to_vouched(source) for source in sources], view, facts)
    distinct: dict[str, Fact] = {}
    repeats: dict[str, tuple[str, int]] = {}
    # Prefer a verified wording of a statement, even if another wording is newer.
    verified = {wordings[fact.id].latest.id: fact for fact in reversed(facts) if fact.verdict == "verified"}
    for fact in facts:
        latest, total = wordings[fact.id]
        must_stay = _must_stay(fact) or fact.id in apart or latest.id in apart
        is_retyped = fact.type != latest.type and are_same_words(fact.content, latest.content)
        shown = fact if must_stay or is_retyped else verified.get(latest.id, latest)
        if latest.id not in repeats:
            distinct.setdefault(shown.id, shown)
            repeats[latest.id] = shown.id, total - 1
        elif must_stay:
            distinct.setdefault(fact.id, fact)
    arranged = attach_later(sources, view, list(distinct.values()), apart)
    return structs.replace(arranged, repeats={each: count for each, count in repeats.values() if count})


def put_later_first(facts: Sequence[Fact], links: Arrangement) -> list[Fact]:
    """Return the facts in order, each preceded by its later facts. Missing later facts are taken from `links`."""
    later = resolve_later([*links.facts, *facts], links.later)
    return list({each.id: each for fact in facts for each in (*later.get(fact.id, ()), fact)}.values())


def count_unread(unread: int, before: Sequence[Fact], after: Arrangement) -> int:
    """Reduce `unread` by the number of later facts that were added between `before` and `after`."""
    added_ids = {each for ids in after.later.values() for each in ids}.difference(fact.id for fact in before)
    return max(0, unread - len(added_ids))


def resolve_later(facts: Sequence[Fact], later: Mapping[str, Sequence[str]]) -> dict[str, list[Fact]]:
    by_id = {fact.id: fact for fact in facts}
    return {older: [by_id[each] for each in ids if each in by_id] for older, ids in later.items() if older in by_id}


def _must_stay(fact: Fact) -> bool:
    """Check whether a fact has a pin, anchor or vote that would be lost by showing another wording."""
    has_anchors = stored.META_KEY in (fact.meta or ())
    return fact.pinned or bool(fact.anchors) or fact.objection is not None or fact.verdict != "none" or has_anchors


def _restrict_to_vouched(source: Source) -> Source:
    return Source(source.tx, structs.replace(source.filters, vouched=True))


def attach_later(
    sources: Sequence[Source], view: TimeView, facts: list[Fact], apart: Collection[str] = ()
) -> Arrangement:
    sources = list(map(reading.widen_filters, sources))
    direct: dict[str, list[Fact]] = {}
    waiting, cache = facts, reading.LinkCache()
    for _ in range(_ROUNDS_MAX):
        later_by_id = reading.find_later(sources, view, waiting, cache=cache) if waiting else {}
        added = list({one.id: one for group in later_by_id.values() for one in group}.values())
        lasting = {one.id: one for one in fading.keep_as_later(sources, view, added)} if added else {}
        direct |= {fact.id: [one for one in later_by_id.get(fact.id, ()) if one.id in lasting] for fact in waiting}
        waiting = [one for one in lasting.values() if one.id not in direct]
    collect_later = functools.cache(lambda fact_id: _collect_later(fact_id, direct))
    ordered: dict[str, Fact] = {}
    later: dict[str, list[str]] = {}
    for fact in facts:
        group = [*collect_later(fact.id), fact]
        for place, each in enumerate(group):
            ordered.setdefault(each.id, each)
            later_ids = {one.id for one in collect_later(each.id)}
            if ids := [one.id for one in group[:place] if one.id in later_ids]:
                later.setdefault(each.id, ids)
    return Arrangement(facts=sorted(ordered.values(), key=lambda fact: fact.id in apart), later=later)


def _collect_later(fact_id: str, direct: Mapping[str, list[Fact]]) -> list[Fact]:
    """Return a fact's later facts, transitively, newest first."""
    collected: dict[str, Fact] = {}
    waiting = [*direct.get(fact_id, ())]
    while waiting:
        if (each := waiting.pop()).id not in collected:
            collected[each.id] = each
            waiting += direct.get(each.id, ())
    newest_first = sorted(collected.values(), key=reading.get_date_key, reverse=True)
    if len(newest_first) > LATER_MAX:
        return [each for each in newest_first if not direct.get(each.id)][:LATER_MAX]
    return newest_first
