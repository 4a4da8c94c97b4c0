"""Valid time, recorded time, and how values of a fact key supersede each other."""

from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest

from cortex.base.ids import shorten_id
from cortex.base.times import parse
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.errors import CortexError, Invalid, NotFound
from cortex.mcp.output import text
from cortex.memory.ops.facts.read import ListFacts, ReadHistory, ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact, StoreFact
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from memory_harness import START, Memory

YEAR_1 = "0001-01-01T00:00:00.000000Z"
YEAR_9999 = "9999-12-31T23:59:59.999999Z"


def list_contents(memory: Memory, **view: Any) -> list[str]:
    """What a list shows, oldest first."""
    return [fact.content for fact in reversed(memory.call(ListFacts(**view)).facts)]


def search_contents(memory: Memory, query: str, **view: Any) -> list[str]:
    return sorted(hit.fact.content for hit in memory.call(SearchFacts(query=query, **view)).hits)


def recall_contents(memory: Memory, **view: Any) -> list[str]:
    return [fact.content for fact in memory.call(Recall(**view)).facts]


def spans(memory: Memory, fact_id: str, **view: Any) -> list[tuple[str, str, str | None]]:
    slot = memory.call(ShowFact(id=fact_id, history=True, **view)).slot
    return [(span.content, span.since, span.until) for span in slot]


# Slots


def test_newer_value_supersedes_the_older_one(memory: Memory) -> None:
    memory.store("the limit is 5", key="limit")
    memory.clock.advance(days=1)
    memory.store("the limit is 7", key="limit")

    assert ["the limit is 7"] == list_contents(memory) == search_contents(memory, "limit") == recall_contents(memory)
    assert ["the limit is 5"] == list_contents(memory, as_of=START) == search_contents(memory, "limit", as_of=START)


def test_a_value_that_comes_back_gives_three_spans(memory: Memory) -> None:
    at = [START, memory.clock.advance(days=1), memory.clock.advance(days=1)]
    facts = []
    for when, content in zip(at, ("A", "B", "A"), strict=True):
        memory.clock.set(when)
        facts.append(memory.store(content, key="k"))

    assert len({fact.id for fact in facts}) == 3
    assert spans(memory, facts[0].id) == [("A", at[0], at[1]), ("B", at[1], at[2]), ("A", at[2], None)]
    assert list_contents(memory) == ["A"]
    assert list_contents(memory, as_of=at[1]) == ["B"]


def test_values_stored_in_one_instant_supersede_in_the_order_of_storing(memory: Memory) -> None:
    for content in ("A", "B", "C"):
        memory.store(content, key="k")

    assert list_contents(memory) == ["C"]


def test_values_of_one_date_supersede_in_the_order_of_storing(memory: Memory) -> None:
    for content in ("A", "B", "A"):
        memory.store(content, key="k", valid_from="2026-01-01T00:00:00Z")
        memory.clock.advance(hours=1)

    # The second A has the very interval of the first: it is the first.
    assert list_contents(memory) == ["B"]


def test_backdated_value_ends_where_the_next_begins(memory: Memory) -> None:
    newer = memory.store("from March", key="k", valid_from="2026-03-01T00:00:00Z")
    memory.store("from January", key="k", valid_from="2026-01-01T00:00:00Z")

    assert list_contents(memory) == ["from March"]
    assert list_contents(memory, as_of="2026-02-28T23:59:59.999999Z") == ["from January"]
    assert list_contents(memory, as_of="2026-03-01T00:00:00Z") == ["from March"]
    march = "2026-03-01T00:00:00.000000Z"
    assert spans(memory, newer.id) == [
        ("from January", "2026-01-01T00:00:00.000000Z", march),
        ("from March", march, None),
    ]


def test_keys_are_independent_across_projects(memory: Memory) -> None:
    memory.store("here", key="k")
    memory.store("there", key="k", project="other")

    assert list_contents(memory) == ["here"]
    assert list_contents(memory, project="other") == ["there"]


def test_facts_without_key_do_not_supersede_each_other(memory: Memory) -> None:
    memory.store("one")
    memory.store("two")

    assert list_contents(memory) == ["one", "two"]


@pytest.mark.parametrize(("end", "current"), [(RetractFact, ["old"]), (ForgetFact, [])])
def test_only_a_retraction_restores_the_previous_value(memory: Memory, end: Any, current: list[str]) -> None:
    memory.store("old", key="k")
    memory.clock.advance(days=1)
    newer = memory.store("new", key="k")
    memory.clock.advance(days=1)

    memory.call(end(id=newer.id))

    assert current == list_contents(memory) == search_contents(memory, "old new") == recall_contents(memory)


def test_responses_name_the_current_value_of_the_key(memory: Memory) -> None:
    old = memory.store("Deploys are on Mondays", key="day")
    later = memory.store("Deploys are on Fridays", key="day", valid_from="2027-01-01T00:00:00Z")
    memory.clock.advance(hours=1)
    new = memory.store("Deploys are on Tuesdays", key="day")

    assert [fact.slot_now for fact in (old, later, new)] == [old.id, old.id, new.id]
    assert [fact.slot_before for fact in (old, later, new)] == [None, old.id, old.id]
    assert new.id == memory.call(ShowFact(id=old.id)).slot_now
    assert old.id == memory.call(ShowFact(id=old.id, known_at=old.recorded_at)).slot_now
    for _ in range(2):  # the second changes nothing
        assert new.id == memory.call(ReviseFact(id=old.id, content="Deploys were on Mondays")).slot_now
    ended = memory.call(RetractFact(id=new.id))
    assert new.id == ended.slot_before
    assert old.id == ended.slot_now
    assert memory.call(RetractFact(id=old.id)).slot_now is None
    assert memory.store("Ann deploys").slot_now is None


def test_only_retracting_the_current_value_mentions_the_previous_one(memory: Memory) -> None:
    facts = []
    for day in ("Mondays", "Tuesdays", "Fridays"):
        facts.append(memory.store(f"Deploys are on {day}", key="day"))
        memory.clock.advance(hours=1)
    screen = Screen(width=None, color=False, now=parse(memory.clock.at))

    older, newest = (memory.call(RetractFact(id=facts[number].id)) for number in (0, 2))

    again = "its key is back to the value of {}: retract that too if it is wrong"
    assert ["  " + again.format(shorten_id(facts[1].id))] == renderers.render_result(newest, screen)[1:]
    assert "  " + again.format(facts[1].id) in text.render(newest, screen.now).split("\n")
    assert len(renderers.render_result(older, screen)) == 1
    assert "retract that too" not in text.render(older, screen.now)


def test_expired_value_leaves_its_key_empty(memory: Memory) -> None:
    memory.store("standing", key="k", valid_from="2026-01-01T00:00:00Z")
    memory.store("for a week", key="k", valid_from="2026-02-01T00:00:00Z", valid_until="2026-02-08T00:00:00Z")

    assert list_contents(memory, as_of="2026-02-03T00:00:00Z") == ["for a week"]
    assert [] == list_contents(memory, as_of="2026-02-10T00:00:00Z") == list_contents(memory)


def test_revision_can_move_a_fact_to_another_key(memory: Memory) -> None:
    memory.store("a", key="k")
    memory.clock.advance(hours=1)
    other = memory.store("b", key="l")
    memory.clock.advance(hours=1)

    memory.call(ReviseFact(id=other.id, key="k"))

    assert list_contents(memory) == ["b"]
    memory.call(ReviseFact(id=other.id, clear=["key"]))
    assert list_contents(memory) == ["a", "b"]


def test_key_history_respects_known_at(memory: Memory) -> None:
    first = memory.store("A", key="k", valid_from="2026-01-01T00:00:00Z")
    monday = memory.clock()
    memory.clock.advance(days=2)
    memory.store("B", key="k", valid_from="2026-01-15T00:00:00Z")

    assert list_contents(memory, as_of="2026-01-20T00:00:00Z", known_at=monday) == ["A"]
    assert list_contents(memory, as_of="2026-01-20T00:00:00Z") == ["B"]
    assert spans(memory, first.id, known_at=monday) == [("A", "2026-01-01T00:00:00.000000Z", None)]


# Both clocks


def test_known_at_combines_with_as_of(memory: Memory) -> None:
    fact = memory.store("rent was 900", valid_from="2026-02-01T00:00:00Z", valid_until="2026-03-01T00:00:00Z")
    monday = memory.clock.advance(hours=1)
    memory.clock.advance(days=1)
    memory.call(ReviseFact(id=fact.id, content="rent was 950"))
    february = "2026-02-15T12:00:00Z"

    assert list_contents(memory, as_of=february, known_at=monday) == ["rent was 900"]
    assert search_contents(memory, "rent", as_of=february, known_at=monday) == ["rent was 900"]
    assert recall_contents(memory, as_of=february, known_at=monday) == ["rent was 900"]
    assert ["rent was 950"] == list_contents(memory, as_of=february) == search_contents(memory, "rent", as_of=february)
    assert (
        []
        == list_contents(memory)
        == search_contents(memory, "rent")
        == search_contents(memory, "rent", known_at=monday)
    )
    assert memory.call(ShowFact(id=fact.id, known_at=monday)).content == "rent was 900"


def test_fact_is_hidden_before_recording_and_after_retraction(memory: Memory) -> None:
    memory.clock.advance(days=1)
    fact = memory.store("x marks the spot", valid_from="2020-01-01T00:00:00Z")
    recorded = memory.clock()
    retracted = memory.clock.advance(days=1)
    memory.call(RetractFact(id=fact.id))

    assert list_contents(memory, known_at=START, every=True) == []
    assert (
        ["x marks the spot"]
        == list_contents(memory, known_at=recorded, every=True)
        == search_contents(memory, "spot", known_at=recorded)
    )
    assert (
        []
        == list_contents(memory, known_at=retracted, every=True)
        == search_contents(memory, "spot", known_at=retracted)
    )
    with pytest.raises(NotFound):
        memory.call(ShowFact(id=fact.id, known_at=START))


def test_future_fact_is_hidden_until_it_starts(memory: Memory) -> None:
    memory.store("the office moves in May", valid_from="2026-05-01T00:00:00Z")

    assert (
        []
        == list_contents(memory)
        == search_contents(memory, "office")
        == recall_contents(memory)
        == recall_contents(memory, query="office")
    )
    assert (
        ["the office moves in May"]
        == list_contents(memory, as_of="2026-05-01T00:00:00Z")
        == list_contents(memory, every=True)
    )
    memory.clock.set("2026-05-01T00:00:00Z")
    assert (
        ["the office moves in May"]
        == list_contents(memory)
        == search_contents(memory, "office")
        == recall_contents(memory)
    )


def test_a_future_value_does_not_hide_the_present_one(memory: Memory) -> None:
    memory.store("now", key="k")
    memory.store("soon", key="k", valid_from="2026-05-01T00:00:00Z")

    assert ["now"] == list_contents(memory) == recall_contents(memory)


def test_fact_expires_exactly_at_valid_until(memory: Memory) -> None:
    memory.store("the sale is on", valid_until="2026-03-05T00:00:00Z")

    memory.clock.set("2026-03-04T23:59:59.999999Z")
    assert ["the sale is on"] == list_contents(memory) == search_contents(memory, "sale") == recall_contents(memory)
    memory.clock.set("2026-03-05T00:00:00Z")
    assert [] == list_contents(memory) == search_contents(memory, "sale") == recall_contents(memory)


def test_new_fact_is_visible_after_the_clock_steps_back(memory: Memory) -> None:
    memory.store("first", key="k")
    memory.clock.advance(seconds=-30)
    second = memory.store("second", key="k")

    assert second.recorded_at == second.valid_from
    assert ["second"] == list_contents(memory) == search_contents(memory, "first second") == recall_contents(memory)


def test_earlier_clock_jump_ahead_does_not_hide_new_facts(memory: Memory) -> None:
    memory.clock.advance(days=400)
    memory.store("from a wrong clock")
    memory.clock.set(START)

    memory.store("stored today")

    assert ["stored today"] == list_contents(memory) == search_contents(memory, "stored")


# Instants


def test_times_with_offsets_are_compared_as_instants(memory: Memory) -> None:
    earlier = memory.store("earlier", key="k", valid_from="2026-01-01T13:30:00+02:00")
    memory.store("later", key="k", valid_from="2026-01-01T12:00:00Z")

    assert earlier.valid_from == "2026-01-01T11:30:00.000000Z"
    assert list_contents(memory) == ["later"]
    assert list_contents(memory, as_of="2026-01-01T12:59:59+01:00") == ["earlier"]
    assert list_contents(memory, as_of="2026-01-01T07:00:00-05:00") == ["later"]


def test_interval_is_validated_across_time_zones(memory: Memory) -> None:
    fact = memory.store("x", valid_from="2026-01-01T13:30:00+02:00", valid_until="2026-01-01T12:00:00Z")

    assert fact.valid_until == "2026-01-01T12:00:00.000000Z"
    with pytest.raises(Invalid, match="valid_until"):
        memory.store("y", valid_from="2026-01-01T12:00:00Z", valid_until="2026-01-01T13:30:00+02:00")
    with pytest.raises(Invalid, match="valid_until"):
        memory.store("z", valid_from="2026-01-01T12:00:00Z", valid_until="2026-01-01T12:00:00Z")
    with pytest.raises(Invalid, match="valid_until"):
        memory.store("over before it is stored", valid_until="2026-01-01T12:00:00Z")


def test_aware_datetimes_are_instants(memory: Memory) -> None:
    local = datetime(2026, 1, 1, 13, 30, tzinfo=timezone(timedelta(hours=2)))

    fact = memory.call(StoreFact(content="x", valid_from=local))  # type: ignore[arg-type]

    assert fact.valid_from == "2026-01-01T11:30:00.000000Z"
    assert list_contents(memory, as_of=datetime(2026, 1, 1, 11, 30, tzinfo=UTC)) == ["x"]


@pytest.mark.parametrize("when", ["2026-02-30", "2026-01-01T24:00:00", "7", "soon"])
def test_a_wrong_time_is_refused_everywhere(memory: Memory, when: Any) -> None:
    fact = memory.store("x")
    requests: list[Any] = [
        StoreFact(content="y", valid_from=when),
        StoreFact(content="y", valid_until=when),
        ReviseFact(id=fact.id, valid_from=when),
        ReviseFact(id=fact.id, valid_until=when),
        ShowFact(id=fact.id, known_at=when),
        *(kind(as_of=when) for kind in (ListFacts, Recall)),
        *(kind(known_at=when) for kind in (ListFacts, Recall)),
        SearchFacts(query="x", as_of=when),
        SearchFacts(query="x", known_at=when),
    ]

    for request in requests:
        with pytest.raises(Invalid):
            memory.call(request)


BAD = [
    "",
    "later",
    "2026-13-01T00:00:00Z",
    "2026-02-30T00:00:00Z",
    "2026-01-01T24:00:01Z",
    "2026-01-01T24:00:00Z",
    "2026-01-01T25:00:00Z",
]
BAD += ["2016-12-31T23:59:60Z", "0000-01-01T00:00:00Z", "10000-01-01T00:00:00Z", "0001-01-01T00:00:00+01:00"]
BAD += [
    "9999-12-31T23:59:59-01:00",
    "2026-01-01T00:00:00+25:00",
    "٢٠٢٦-01-01T00:00:00Z",
    "2026-01-01T00:00:00Z\x00",
    "1",
]


@pytest.mark.parametrize("when", [*BAD, 1_767_225_600, 1.5, True], ids=ascii)
def test_invalid_instant_is_refused(memory: Memory, when: Any) -> None:
    with pytest.raises(CortexError) as caught:
        memory.call(StoreFact(content="x", valid_from=when))

    assert caught.value.kind == "invalid"


@pytest.mark.parametrize("when", [YEAR_1, YEAR_9999, "2024-02-29T00:00:00.000000Z", "1969-12-31T23:59:59.999999Z"])
def test_instants_from_year_1_to_9999_are_supported(memory: Memory, when: str) -> None:
    fact = memory.store("x", valid_from=when)

    assert when == memory.call(ShowFact(id=fact.id)).valid_from
    assert list_contents(memory, as_of=when) == ["x"]
    assert list_contents(memory, as_of=YEAR_1) == [] or when == YEAR_1


def test_fractions_are_cut_to_microseconds(memory: Memory) -> None:
    assert memory.store("x", valid_from="2026-01-01t00:00:00.123456789z").valid_from == "2026-01-01T00:00:00.123456Z"


def test_history_lists_key_values_and_revisions(memory: Memory) -> None:
    fact = memory.store("A", key="k")
    memory.clock.advance(days=1)
    memory.call(ReviseFact(id=fact.id, content="A, corrected"))
    memory.clock.advance(days=1)
    memory.store("B", key="k")

    told = memory.call(ReadHistory(id=fact.id))

    assert [revision.content for revision in told.revisions] == ["A", "A, corrected"]
    assert [span.content for span in told.slot] == ["A, corrected", "B"]
