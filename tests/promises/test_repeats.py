"""A repeat is a new statement of the same fact, and only a retraction brings an earlier value back."""

from collections.abc import Iterator
from contextlib import closing

import pytest
from tests.model.world import World

from cortex import requests as r
from memory_harness import Memory

TUESDAY = "Deploys happen every Tuesday"
THURSDAY = "Deploys happen every Thursday"
OBJECTION = "the pipeline is off then"


@pytest.fixture
def world() -> Iterator[World]:
    with closing(World()) as opened:
        yield opened


def store_monthly(memory: Memory, *texts: str, **fields: object) -> list:
    stored = []
    for text in texts:
        stored.append(memory.store(text, **fields))
        memory.clock.advance(days=30)
    return stored


def list_texts(memory: Memory, **filters: object) -> list[str]:
    return [fact.content for fact in memory.call(r.ListFacts(**filters)).facts]


def map_later(memory: Memory, **filters: object) -> dict[str, str]:
    hits = memory.call(r.SearchFacts(query="deploys", **filters)).hits
    return {hit.fact.content: later.content for hit in hits for later in hit.later}


def object_to(memory: Memory, fact_id: str) -> None:
    memory.call(r.CastVote(id=fact_id, vote=-1, reason=OBJECTION), actor="carol")


def test_return_to_an_earlier_decision_is_the_latest(memory: Memory) -> None:
    first, second, repeat = store_monthly(memory, TUESDAY, THURSDAY, TUESDAY)

    assert (repeat.id, repeat.valid_from, repeat.revision) == (first.id, first.valid_from, 1)
    assert repeat.repeated_at > second.valid_from
    assert map_later(memory) == {THURSDAY: TUESDAY}
    assert map_later(memory, as_of=second.valid_from) == {TUESDAY: THURSDAY}
    assert [fact.content for fact in memory.call(r.Recall()).facts] == [TUESDAY, THURSDAY]
    (update,) = memory.call(r.ListReview(kinds=["update"])).items
    assert [entry.fact.content for entry in update.facts] == [THURSDAY, TUESDAY]


def test_chain_of_updates_ends_at_the_repeat(memory: Memory) -> None:
    monday = "Deploys happen every Monday"
    store_monthly(memory, monday, TUESDAY, THURSDAY, TUESDAY)

    assert map_later(memory) == {monday: TUESDAY, THURSDAY: TUESDAY}


def test_repeat_of_an_old_fact_reaches_a_small_briefing(memory: Memory) -> None:
    store_monthly(memory, TUESDAY)
    memory.call(r.StoreFacts(facts=[r.NewFact(content=f"Customer {n} has contract {n * 7919:x}") for n in range(200)]))
    memory.clock.advance(days=1)

    memory.store(TUESDAY)

    assert memory.call(r.Recall(max_tokens=200)).facts[0].content == TUESDAY


def test_repeat_keeps_the_author_and_the_votes(memory: Memory) -> None:
    (first,) = store_monthly(memory, TUESDAY)
    object_to(memory, first.id)

    repeat = memory.call(r.StoreFact(content=TUESDAY), actor="dave")
    memory.call(r.CastVote(id=first.id, vote=1), actor="erin")

    assert repeat.actor == first.actor
    assert memory.call(r.ShowFact(id=first.id)).objection.reason == OBJECTION
    assert memory.call(r.VerifyLedger()).ok


def test_shared_fact_begins_with_its_last_statement(memory: Memory) -> None:
    *_, repeat = store_monthly(memory, TUESDAY, THURSDAY, TUESDAY, private=True)

    (shared,) = memory.call(r.SharePrivate(ids=[repeat.id])).facts

    assert memory.call(r.ShowFact(id=shared.id)).valid_from == repeat.repeated_at


def test_export_of_a_repeated_fact_has_no_unknown_field(memory: Memory, tmp_path) -> None:
    store_monthly(memory, TUESDAY, TUESDAY)

    memory.call(r.ExportFacts(output=str(tmp_path / "facts.jsonl")))

    assert "repeated_at" not in (tmp_path / "facts.jsonl").read_text()


def test_retry_is_no_repeat(memory: Memory) -> None:
    batch = r.StoreFacts(facts=[r.NewFact(content=TUESDAY), r.NewFact(content=THURSDAY)])
    memory.call(batch)
    memory.clock.advance(seconds=5)

    assert [fact.repeated_at for fact in memory.call(batch).facts] == [None, None]


def test_quick_return_is_a_repeat(memory: Memory) -> None:
    for text in (TUESDAY, THURSDAY, TUESDAY, THURSDAY):
        memory.clock.advance(seconds=1)
        stored = memory.store(text)

    assert stored.repeated_at == memory.clock()


def test_same_date_and_same_file_are_no_repeats(memory: Memory, tmp_path) -> None:
    path = tmp_path / "facts.txt"
    path.write_text(f"{THURSDAY}\n")
    for _ in range(2):
        memory.store(TUESDAY, valid_from="2026-01-01T00:00:00Z")
        memory.call(r.ImportFiles(paths=[str(path)]))
        memory.clock.advance(days=1)

    assert [fact.repeated_at for fact in memory.call(r.ListFacts()).facts] == [None, None]


def test_repeat_without_the_key_is_the_same_fact(memory: Memory) -> None:
    (keyed,) = store_monthly(memory, TUESDAY, key="deploy")
    object_to(memory, keyed.id)

    repeat = memory.store(TUESDAY)

    assert (repeat.id, repeat.key) == (keyed.id, "deploy")
    assert OBJECTION in memory.call(r.Recall()).text


def test_repeat_gives_a_fact_its_key(memory: Memory) -> None:
    (first,) = store_monthly(memory, TUESDAY)

    repeat = memory.call(r.StoreFact(content=TUESDAY, key="deploy"), actor="dave")
    assert (repeat.id, repeat.actor, repeat.valid_from) == (first.id, first.actor, first.valid_from)
    memory.store(THURSDAY, key="deploy")
    assert list_texts(memory) == [THURSDAY]


def test_text_of_an_outdated_value_does_not_take_its_key(memory: Memory) -> None:
    store_monthly(memory, TUESDAY, key="deploy")

    batch = memory.call(r.StoreFacts(facts=[r.NewFact(content=THURSDAY, key="deploy"), r.NewFact(content=TUESDAY)]))

    assert [fact.key for fact in batch.facts] == ["deploy", None]


def test_two_keys_may_have_one_text(memory: Memory) -> None:
    assert memory.store("5432", key="primary.port").id != memory.store("5432", key="replica.port").id


@pytest.mark.parametrize("copy", [{"key": "deploy"}, {"type": "decision"}, {"content": f"{TUESDAY}."}])
@pytest.mark.parametrize("query", [None, "When do deploys happen?"])
def test_no_copy_hides_an_objection(memory: Memory, copy: dict, query: str | None) -> None:
    (first,) = store_monthly(memory, TUESDAY)
    object_to(memory, first.id)
    memory.store(**{"content": TUESDAY, **copy})
    memory.call(r.SearchFacts(query="deploys"))  # it links the new facts

    assert OBJECTION in memory.call(r.Recall(query=query)).text


@pytest.mark.parametrize("is_bulk", [False, True])
def test_forgetting_a_value_does_not_revive_the_previous_one(memory: Memory, is_bulk: bool) -> None:
    old, new = store_monthly(memory, TUESDAY, THURSDAY, key="deploy")

    memory.call(r.ForgetFacts(containing="Thursday", yes=True) if is_bulk else r.ForgetFact(id=new.id))

    assert list_texts(memory) == []
    assert list_texts(memory, as_of=old.valid_from) == [TUESDAY]


def test_retraction_revives_the_previous_value_after_an_older_one_is_forgotten(memory: Memory) -> None:
    oldest, _, newest = store_monthly(memory, "Deploys happen daily", TUESDAY, THURSDAY, key="deploy")
    memory.call(r.ForgetFact(id=oldest.id))

    memory.call(r.RetractFact(id=newest.id))

    assert list_texts(memory) == [TUESDAY]


def test_restore_repeats_the_erasure_of_a_value_and_revives_none(world) -> None:
    world.memory.store(TUESDAY, key="deploy")
    new = world.memory.store(THURSDAY, key="deploy")
    world.run_command("backup", world.root / "backup.db")
    world.memory.forget(new.id)
    world.close_memory()

    world.run_command("restore", world.root / "backup.db")

    assert list(world.memory.list_facts()) == []
