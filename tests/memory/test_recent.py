"""Lookup rows of recent facts are stored separately and merged later, without affecting results."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cortex.base.ids import to_hex
from cortex.memory.changes import facts
from cortex.memory.facts.lookup import _BY_FULL_ID, _BY_PARTIAL_ID
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact
from cortex.memory.search import near_duplicates
from cortex.trust.ops.ledger.ledger import VerifyLedger
from memory_harness import Clock, Memory
from sampling import examples

_STATEMENT = "Invoices for large customers leave Berlin every third working day before noon by registered mail"
_APART = {
    "tails": "SELECT count(*) FROM fact WHERE tail = ''",
    "marks": "SELECT count(DISTINCT revision_id) FROM likeness_recent",
}


def count_recent_rows(memory: Memory) -> dict[str, int]:
    with memory.sql() as connection:
        return {name: connection.execute(sql).fetchall()[0][0] for name, sql in _APART.items()}


def test_recent_rows_are_merged_in_batches(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 4)

    counts = [(memory.store(f"Server {name} runs in Berlin"), count_recent_rows(memory))[1] for name in "abcdef"]

    assert [1, 2, 3, 0, 1, 2] == [count["tails"] for count in counts] == [count["marks"] for count in counts]


def test_repeatedly_forgetting_the_newest_fact_leaves_no_rows(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 4)

    for number in range(6):
        memory.call(ForgetFact(id=memory.store(f"Server {number} runs in Berlin").id))

    assert count_recent_rows(memory) == {"tails": 0, "marks": 0}


@settings(max_examples=examples(5, 20))
@given(
    together=st.integers(1, 7),
    count=st.integers(1, near_duplicates.SIMILAR_MAX + 1),
    gone=st.sets(st.integers(0, near_duplicates.SIMILAR_MAX)),
)
def test_id_and_similarity_lookups_work_across_merges(
    tmp_path_factory: pytest.TempPathFactory, together: int, count: int, gone: set[int]
) -> None:
    folder = tmp_path_factory.mktemp("recent")
    with pytest.MonkeyPatch.context() as patch, Memory(folder / "memory.db", folder / "home", Clock()) as memory:
        patch.setattr(facts, "SETTLED_TOGETHER", together)
        kept = {}
        for number in range(count):
            memory.clock.advance(minutes=1)
            kept[number] = memory.store(f"{_STATEMENT} {number}").id
        for number in gone & kept.keys():
            memory.call((RetractFact if number % 2 else ForgetFact)(id=kept.pop(number)))

        shown = {fact_id: memory.call(ShowFact(id=to_hex(fact_id)[-12:])) for fact_id in kept.values()}

        assert {fact_id: fact_id for fact_id in shown} == {fact_id: view.id for fact_id, view in shown.items()}
        for fact_id, view in shown.items():
            assert sorted(shown.keys() - {fact_id}, reverse=True) == view.similar_to
        assert memory.call(VerifyLedger()).findings == []


@pytest.mark.parametrize("named", [_BY_PARTIAL_ID, _BY_FULL_ID], ids=["part", "whole"])
def test_an_id_is_looked_up_by_indexes_alone(memory: Memory, named: str) -> None:
    bindings = dict.fromkeys(("first", "past", "tail", "past_tail", "ending"), "a")
    with memory.sql() as connection:
        steps = [step for *_, step in connection.execute(f"EXPLAIN QUERY PLAN {named}", bindings)]

    assert [step for step in steps if step.startswith("SCAN fact") and "fact_recent" not in step] == []
