"""What anchors add to a briefing: the state of each, and the facts about the code that the caller works on."""

from collections.abc import Sequence
from itertools import takewhile

from msgspec import Struct

from cortex.memory.anchors import stored
from cortex.memory.model import Fact

NEARBY_FACTS_MAX = 8


class BriefingAnchors(Struct):
    """Arranges the facts of a briefing, and collects in `anchored` those whose anchors need a check."""

    states: stored.AnchorStates = {}
    nearby: Sequence[Fact] = ()
    anchored: list[Fact] = []

    def arrange(self, facts: list[Fact], apart: frozenset[str]) -> list[Fact]:
        """The facts and those `nearby`, with their anchors' states."""
        return self.attach_states(self.add_nearby(facts, apart))

    def add_nearby(self, facts: list[Fact], apart: frozenset[str]) -> list[Fact]:
        """The facts, with those `nearby` after the leading pinned facts and preferences."""
        if not self.nearby:
            return facts
        leading = takewhile(lambda fact: (fact.pinned or fact.type == "preference") and fact.id not in apart, facts)
        return list({fact.id: fact for fact in (*leading, *self.nearby, *facts)}.values())

    def attach_states(self, facts: list[Fact]) -> list[Fact]:
        """The facts with their anchors' states."""
        self.anchored = [fact for fact in facts if fact.meta and stored.META_KEY in fact.meta]
        return [stored.attach_states(fact, self.states) for fact in facts] if self.anchored else facts


def choose_nearby(facts: Sequence[Fact], states: stored.AnchorStates) -> list[Fact]:
    """The first few of the facts that have a record in `states`, unchanged."""
    by_id = {fact.id: fact for fact in facts}
    return [by_id[fact.id] for fact in stored.select_citing(facts, states)[:NEARBY_FACTS_MAX]]


def choose_mentioned(facts: Sequence[Fact], mentions: Sequence[str]) -> list[Fact]:
    """The first few of the facts that cite a unit or file by one of these names."""

    def is_mentioned(fact: Fact) -> bool:
        return any(
            name == record.address or f".{record.name}".endswith(f".{name}") or f"/{record.path}".endswith(f"/{name}")
            for record in stored.read_records(fact.meta)
            for name in mentions
        )

    return list(filter(is_mentioned, facts))[:NEARBY_FACTS_MAX]
