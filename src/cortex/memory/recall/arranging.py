"""Arrangement of ranked facts for a briefing. Repeats are collapsed, and a guessed update follows its fact."""

from collections.abc import Collection, Mapping, Sequence

from msgspec import structs

from cortex.base.result import Result
from cortex.memory.anchors import stored
from cortex.memory.gate.sources import keep_vouched, withhold_reasons
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.recall import fading, ranks
from cortex.memory.updates import reading
from cortex.memory.updates.reading import Source
from cortex.sessions.learned.opening import open_records


class Arrangement(Result, frozen=True, kw_only=True):
    """Facts in display order.

    `later` maps a fact's id to the id of the later fact that may update it.
    `repeats` maps a fact's id to the number of omitted facts that say the same.
    """

    facts: list[Fact]
    later: dict[str, list[str]] = {}
    repeats: dict[str, int] = {}


class Selection(Arrangement, frozen=True, kw_only=True):
    """The facts for a briefing before it is written. `unread` is the number of further facts.

    `named` maps each id that a client asked for to that fact, or to the one that replaced it.
    """

    unvouched: list[str] = []
    notes: list[str] = []
    unread: int = 0
    named: dict[str, Fact] = {}


NOTHING = Selection(facts=[])


def split_selection[S: Selection](remote: S) -> tuple[S, Selection]:
    """Take the included facts out of a server's selection. They need no further ranking."""
    own = [fact for fact in remote.facts if not ranks.is_included(fact)]
    included = [fact for fact in remote.facts if ranks.is_included(fact)]
    theirs = Selection(facts=included, later=remote.later, repeats=remote.repeats, unvouched=remote.unvouched)
    return structs.replace(remote, facts=own), theirs


def prepare_matches(sources: Sequence[Source], view: TimeView, facts: list[Fact], remote: Selection) -> list[Fact]:
    """Put the current fact in the place of each match that a model has hidden."""
    records = open_records(sources, view, remote.named) if facts else None
    return records.prepare_facts(facts) if records else facts


def finish_arrangement(
    sources: Sequence[Source], view: TimeView, arranged: Arrangement, remote: Selection
) -> Arrangement:
    """Add a server's links, then apply assessments. This comes last, since a link may lead to a hidden fact."""
    arranged = add_links(arranged, remote)
    records = open_records(sources, view, remote.named)
    if records is None:
        return structs.replace(arranged, facts=withhold_reasons(sources, arranged.facts))
    facts = records.prepare_facts(arranged.facts)
    guesses = resolve_later(arranged.facts, arranged.later)
    later = {}
    for fact in facts:
        assessment = records.find_assessment(fact)
        guessed = [one for one in guesses.get(fact.id, []) if not records.has_judged(fact, one)]
        linked = [assessment.other] if assessment and assessment.other else guessed
        later[fact.id] = [one for one in records.prepare_facts(linked) if one.id != fact.id]
    links = Arrangement(
        facts=[one for group in later.values() for one in group],
        later={fact_id: [group[0].id] for fact_id, group in later.items() if group},
    )
    facts = withhold_reasons(sources, insert_later(facts, links))
    return Arrangement(facts=facts, later=links.later, repeats=arranged.repeats)


def add_links(arranged: Arrangement, remote: Arrangement) -> Arrangement:
    """Add the links that a server found among its facts. No local database has them."""
    if not remote.facts:
        return arranged
    facts = insert_later(arranged.facts, remote)
    return Arrangement(facts=facts, later=remote.later | arranged.later, repeats=remote.repeats | arranged.repeats)


def arrange_facts(
    sources: Sequence[Source], view: TimeView, facts: Sequence[Fact], apart: Collection[str] = ()
) -> Arrangement:
    wordings = reading.read_wordings(keep_vouched(sources), view, facts)
    distinct: dict[str, Fact] = {}
    repeats: dict[str, tuple[str, int]] = {}
    # Prefer a verified wording of a statement, even if another wording is newer.
    verified = {wordings[fact.id].latest.id: fact for fact in reversed(facts) if fact.verdict == "verified"}
    records = open_records(sources, view, {})
    for fact in facts:
        latest, total = wordings[fact.id]
        must_stay = _must_stay(fact) or fact.id in apart or latest.id in apart
        is_retyped = fact.type != latest.type
        is_assessed = records is not None and total > 1 and records.find_assessment(latest) is not None
        shown = fact if must_stay or is_retyped or is_assessed else verified.get(latest.id, latest)
        if latest.id not in repeats:
            distinct.setdefault(shown.id, shown)
            repeats[latest.id] = shown.id, total - 1
        elif must_stay:
            distinct.setdefault(fact.id, fact)
    arranged = attach_later(sources, view, list(distinct.values()), apart)
    return structs.replace(arranged, repeats={each: count for each, count in repeats.values() if count})


def insert_later(facts: Sequence[Fact], links: Arrangement) -> list[Fact]:
    """Return the facts in order, each followed by its later fact. A missing later fact is taken from `links`."""
    later = resolve_later([*links.facts, *facts], links.later)
    return list({each.id: each for fact in facts for each in (fact, *later.get(fact.id, ()))}.values())


def count_unread(unread: int, before: Sequence[Fact], after: Arrangement) -> int:
    """Reduce `unread` by the number of later facts that were added between `before` and `after`."""
    added_ids = {each for ids in after.later.values() for each in ids}.difference(fact.id for fact in before)
    return max(0, unread - len(added_ids))


def resolve_later(facts: Sequence[Fact], later: Mapping[str, Sequence[str]]) -> dict[str, list[Fact]]:
    by_id = {fact.id: fact for fact in facts}
    return {older: [by_id[each] for each in ids[:1] if each in by_id] for older, ids in later.items() if older in by_id}


def _must_stay(fact: Fact) -> bool:
    """Check whether a fact has a pin, anchor, vote or repeat that would be lost by showing another wording."""
    if ranks.is_repeated(fact):
        return True
    has_anchors = stored.META_KEY in (fact.meta or ())
    return fact.pinned or bool(fact.anchors) or fact.objection is not None or fact.verdict != "none" or has_anchors


def attach_later(
    sources: Sequence[Source], view: TimeView, facts: list[Fact], apart: Collection[str] = ()
) -> Arrangement:
    """Follow each fact with the one later fact that may update it. An added fact brings no further guess."""
    sources = list(map(reading.widen_filters, sources))
    guesses = reading.find_later(sources, view, facts) if facts else {}
    guessed = [one for group in guesses.values() for one in group]
    lasting = fading.keep_as_later(sources, view, guessed) if guessed else []
    lasting_ids = {fact.id for fact in lasting}
    later = {fact_id: [one.id] for fact_id, (one,) in guesses.items() if one.id in lasting_ids}
    ordered = insert_later(facts, Arrangement(facts=lasting, later=later))
    return Arrangement(facts=sorted(ordered, key=lambda fact: fact.id in apart), later=later)
