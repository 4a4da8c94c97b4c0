"""A fact's `states` name what its `caveats` say in words."""

from cortex.requests import ListFacts, Recall, ShowFact
from memory_harness import Memory

RULE = {"key": "web/AGENTS.md#Indent", "source": "web/AGENTS.md#Indent"}


def test_a_current_fact_has_no_states(memory: Memory) -> None:
    assert memory.store("Invoices go out on Monday").states == []


def test_each_caveat_has_its_state(memory: Memory) -> None:
    old = memory.store("Use tabs", **RULE)
    memory.clock.advance(minutes=1)
    memory.store("Use spaces", **RULE)

    shown = memory.call(ShowFact(id=old.id))

    assert dict(zip(shown.states, shown.caveats, strict=True)) == {"superseded": "superseded", "scoped": "only in web/"}
    assert [fact.states for fact in memory.call(ListFacts(every=True)).facts if fact.id == old.id] == [shown.states]


def test_a_briefing_has_the_states(memory: Memory) -> None:
    memory.store("Use tabs", **RULE)

    assert [fact.states for fact in memory.call(Recall(query="tabs")).facts] == [["scoped"]]
