"""The facts of included projects in briefings, prompts and searches.

Briefings and prompts select them separately, so that a large handbook changes neither the word statistics nor the
candidates of the project's own facts.
"""

from collections.abc import Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base import token_count
from cortex.base.quoting import format_label
from cortex.memory.anchors import stored
from cortex.memory.facts.lookup import REVISIONS
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import label_included
from cortex.memory.gate.sources import FactSource, split_included, withhold_reasons
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.recall import arranging, briefings, essentials, ranks, shares
from cortex.memory.recall.arranging import NOTHING, Selection
from cortex.memory.recall.line_writer import estimate_tokens

if TYPE_CHECKING:
    from cortex.memory.search.query import Hit

# The note about further facts is left out if it would take more of the budget than this.
_NOTE_SHARE = 0.03


def append_selection[S: Selection](own: S, included: Selection) -> S:
    return structs.replace(
        own,
        facts=list({fact.id: fact for fact in (*own.facts, *included.facts)}.values()),
        later=included.later | own.later,
        repeats=included.repeats | own.repeats,
        unvouched=list(dict.fromkeys([*own.unvouched, *included.unvouched])),
        notes=[*own.notes, *included.notes],
    )


def select_essentials(
    own: Sequence[FactSource], sources: Sequence[FactSource], view: TimeView, chosen: Selection, max_tokens: int
) -> Selection:
    """Select as many included facts as a briefing without a query has room for."""
    used = estimate_tokens(chosen.facts) + token_count.count("".join(chosen.notes))
    room = int(max(shares.INCLUDED_SHARE * max_tokens, max_tokens - used))
    candidates = essentials.select_essentials(sources, view, max_tokens=room)
    apart = frozenset(candidates.unvouched)
    arranged = arranging.arrange_facts(sources, view, candidates.facts, apart)
    arranged = arranging.finish_arrangement(sources, view, arranged, NOTHING)
    facts = label_facts(own, view, arranged.facts, sources[0].filters.included)
    trial = briefings.build_briefing(facts, max_tokens=room, now=str(view.as_of), links=arranged, unread=0)
    fitting = {fact.id for fact in trial.facts}
    names = ", ".join(map(format_label, sources[0].filters.included))
    note = f"Included: {names}. For more facts, ask cortex_recall about a subject."
    has_more = candidates.notes or candidates.unread or trial.omitted
    return Selection(
        facts=[drop_anchors(fact) for fact in facts if fact.id in fitting],
        later=arranged.later,
        repeats=arranged.repeats,
        unvouched=candidates.unvouched,
        notes=[note] if has_more and token_count.count(note) <= _NOTE_SHARE * max_tokens else [],
    )


def label_facts(own: Sequence[FactSource], view: TimeView, facts: Sequence[Fact], names: Collection[str]) -> list[Fact]:
    """Label the facts of these projects, and name the project's own fact if it has the same key."""
    labelled = []
    for fact in facts:
        if fact.project in names:
            overriding = find_overriding(own, view, fact)
            labelled.append(label_included(fact, overriding.id if overriding else None))
        else:
            labelled.append(fact)
    return labelled


def find_overriding(own: Sequence[FactSource], view: TimeView, fact: Fact) -> Fact | None:
    """Return the project's own fact with an included fact's key. A section's key is only its place in a file."""
    if fact.key is None or ranks.find_document(fact) is not None:
        return None
    project = (own[0].filters.projects or ())[:1]
    for tx, filters in own:
        wanted = Filters(reader=filters.reader, projects=project, key=fact.key).change_reader(viewpoint=None)
        source = FactSource(tx, wanted.withhold("unvouched"))
        if facts := gated.select_facts(source, view, f"{REVISIONS} WHERE 1", {}, "LIMIT 1"):
            return facts[0]
    return None


def label_matches[S: Selection](own: Sequence[FactSource], view: TimeView, matches: S, names: Collection[str]) -> S:
    """Label the included facts that match a query. A fact that overrides one is added, even if it does not match."""
    overriding = [found for fact in matches.facts if (found := find_overriding(own, view, fact))]
    labelled = map(drop_anchors, label_facts(own, view, matches.facts, names))
    return structs.replace(matches, facts=[*withhold_reasons(own, overriding), *labelled])


def drop_anchors(fact: Fact) -> Fact:
    """Remove the anchors, which refer to the included project's repository."""
    return structs.replace(fact, meta=stored.strip_records(fact.meta))


def label_hits(sources: Sequence[FactSource], view: TimeView, hits: Sequence[Hit]) -> list[Hit]:
    """Label a search's included facts, and move each one below the project's own hit with the same key."""
    own, _ = split_included(sources)
    label = partial(label_facts, own, view, names=sources[0].filters.included)
    labelled = [
        structs.replace(hit, fact=label([hit.fact])[0], later=label(hit.later), context=label(hit.context))
        for hit in hits
    ]
    return put_own_first(labelled)


def put_own_first(hits: Sequence[Hit]) -> list[Hit]:
    """Move each included hit below the last own hit with the same key. It takes that hit's score."""
    last_own = {hit.fact.key: place for place, hit in enumerate(hits) if not ranks.is_included(hit.fact)}
    placed = []
    for place, hit in enumerate(hits):
        own_place = last_own.get(hit.fact.key, 0) if hit.fact.key and ranks.is_included(hit.fact) else 0
        if own_place > place:
            placed.append((own_place + 0.5, structs.replace(hit, score=hits[own_place].score)))
        else:
            placed.append((place, hit))
    return [hit for _, hit in sorted(placed, key=lambda pair: pair[0])]
