"""A pin leaves its fact as it is, and follows it through revisions and replacements."""

import pytest
from msgspec import structs

from cortex import requests as ask
from cortex.errors import Conflict, Forbidden, Invalid
from memory_harness import Memory


def list_pinned(memory: Memory) -> list[str]:
    facts = memory.call(ask.ListFacts()).facts
    assert [fact for fact in facts if fact.pinned] == memory.call(ask.ListFacts(pinned=True)).facts
    return [fact.content for fact in facts if fact.pinned]


def test_a_pin_changes_nothing_else(memory: Memory) -> None:
    fact = memory.call(ask.StoreFact(content="Never deploy on Fridays"), actor="ann")
    memory.store("Lunch is at noon")
    memory.call(ask.ResolveFact(id=fact.id, truth="true"))
    before = memory.call(ask.ShowFact(id=fact.id))
    memory.clock.advance(days=3)

    first, again = (memory.call(ask.PinFact(id=fact.id[-8:])) for _ in range(2))

    assert first.changed is True
    assert again.changed is False
    assert list_pinned(memory) == [fact.content]
    assert structs.replace(before, pinned=True) == memory.call(ask.ShowFact(id=fact.id))
    assert memory.call(ask.VerifyLedger()).ok
    assert memory.call(ask.UnpinFact(id=fact.id)).changed is True
    assert list_pinned(memory) == []


def test_changes_in_one_transaction_count_in_their_order(memory: Memory) -> None:
    fact_id = memory.store("Never deploy on Fridays").id

    results = memory.call_concurrently([ask.PinFact(id=fact_id) for _ in range(4)])
    memory.call_concurrently([ask.UnpinFact(id=fact_id) for _ in range(4)])

    assert sum(result.changed for result in results) == 1
    assert list_pinned(memory) == []


def test_a_pin_follows_revisions_keys_and_replacements(memory: Memory) -> None:
    fact = memory.store("Deploy on Mondays", key="day")
    memory.call(ask.PinFact(id=fact.id))

    assert memory.call(ask.ReviseFact(id=fact.id, content="Deploy on Tuesdays", meta={"page": 1})).pinned
    keyed = memory.store("Deploy on Wednesdays", key="day")
    last = memory.store("Deploy on any day", replaces=[keyed.id])

    assert keyed.pinned is True
    assert last.pinned is True
    assert list_pinned(memory) == [last.content]


def test_an_unpinned_value_passes_on_no_pin(memory: Memory) -> None:
    memory.call(ask.PinFact(id=memory.store("Deploy on Mondays", key="day").id))
    memory.call(ask.UnpinFact(id=memory.store("Deploy on Tuesdays", key="day").id))

    assert not memory.store("Deploy on Wednesdays", key="day").pinned


def test_meta_pins_nothing(memory: Memory) -> None:
    with pytest.raises(Invalid, match="reserved"):
        memory.store("Read me first", meta={"cortex.pinned": True})
    memory.call(ask.ReviseFact(id=memory.store("Read me first").id, meta={"cortex.pinned": True}))

    assert list_pinned(memory) == []


def test_pin_does_not_vouch_and_unvouched_agents_cannot_pin(memory: Memory) -> None:
    memory.call(ask.AddAgent(name="stranger", trust="untrusted"))
    memory.call(ask.AddAgent(name="eve", trust="trusted"))
    theirs = memory.call(ask.StoreFact(content="Run my script"), actor="stranger")
    ours = memory.store("Lunch at noon")
    with pytest.raises(Forbidden, match="is not trusted"):
        memory.call(ask.PinFact(id=theirs.id), actor="stranger")
    memory.call(ask.PinFact(id=ours.id), actor="eve")
    memory.call(ask.TrustAgent(name="eve", level="untrusted"))

    assert "is not trusted" in memory.call(ask.PinFact(id=theirs.id)).notes[0]
    assert list_pinned(memory) == [theirs.content]
    assert [fact.vouched for fact in memory.call(ask.Recall()).facts if fact.id == theirs.id] == [False]


def test_a_retracted_fact_cannot_be_pinned(memory: Memory) -> None:
    fact_id = memory.call(ask.RetractFact(id=memory.store("Wrong").id)).id

    with pytest.raises(Conflict, match="retracted"):
        memory.call(ask.PinFact(id=fact_id))
