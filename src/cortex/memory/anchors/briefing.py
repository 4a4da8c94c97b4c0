"""Anchors in a briefing: their states, and the facts about the code that the caller is working on."""

from collections.abc import Sequence
from itertools import takewhile

from msgspec import Struct

from cortex.base.anchors import SessionChange
from cortex.memory.anchors import stored
from cortex.memory.model import Fact
from cortex.memory.recall.ranks import is_standing

NEARBY_FACTS_MAX = 8


class BriefingAnchors(Struct):
    """The anchor data of one briefing. `anchored` collects the facts whose anchors need a check."""

    states: stored.AnchorStates = {}
    nearby: Sequence[Fact] = ()
    anchored: list[Fact] = []
    server_changes: Sequence[SessionChange] = ()

    def add_nearby(self, facts: list[Fact], apart: frozenset[str]) -> list[Fact]:
        """Insert the `nearby` facts after the leading facts that apply to every task."""
        if not self.nearby:
            return facts
        leading = takewhile(lambda fact: is_standing(fact) and fact.id not in apart, facts)
        return list({fact.id: fact for fact in (*leading, *self.nearby, *facts)}.values())

    def attach_states(self, facts: list[Fact]) -> list[Fact]:
        self.anchored = [fact for fact in facts if fact.meta and stored.META_KEY in fact.meta]
        return [stored.attach_states(fact, self.states) for fact in facts] if self.anchored else facts


def choose_nearby(facts: Sequence[Fact], states: stored.AnchorStates) -> list[Fact]:
    by_id = {fact.id: fact for fact in facts}
    return [by_id[fact.id] for fact in stored.select_citing(facts, states)[:NEARBY_FACTS_MAX]]


def choose_mentioned(facts: Sequence[Fact], mentions: Sequence[str]) -> list[Fact]:
    """Return up to NEARBY_FACTS_MAX facts that are anchored to a symbol, file or folder named in `mentions`."""
    return [fact for fact in facts if stored.cites_path(fact, mentions)][:NEARBY_FACTS_MAX]
