"""A user's recall has the profile, and then as many matches as fit."""

from pathlib import Path

import pytest

import cortex
from cortex.base import limits, token_count
from cortex.client.api import SyncCortex
from cortex.client.user_memory import SyncUserMemory
from cortex.requests import NewFact, StoreFacts
from local_model import MODELS, needs_model

ADVICE = "".join(f"{number}. Water the garden early, and check the soil in that bed.\n" for number in range(1, 60))


@pytest.fixture
def ana(either_store: SyncCortex) -> SyncUserMemory:
    return either_store.for_user("ana")


def store_stamps(user: SyncUserMemory, count: int) -> None:
    user.call(StoreFacts(facts=[NewFact(content=f"Owns stamp number {number}") for number in range(count)]))


def add_garden_chat(user: SyncUserMemory) -> None:
    for number in range(15):
        question = {"role": "user", "content": f"I planted row {number} of the garden"}
        user.add([question, {"role": "assistant", "content": ADVICE}])


@pytest.mark.parametrize("count", [20, limits.RECALL_FACTS_MAX + 10])
def test_profile_of_half_the_budget_is_complete_and_first(ana: SyncUserMemory, count: int) -> None:
    add_garden_chat(ana)
    store_stamps(ana, count)
    ana.store("Has a long story. " * 100)
    profile = ana.recall(types=["knowledge"], max_tokens=20_000).text.splitlines()[1:]
    budget = 2 * token_count.count("".join(f"\n{line}" for line in profile))

    assert len(profile) == count + 1
    for query in ("garden", "zebra", None):
        assert sorted(ana.recall(query, max_tokens=budget).text.splitlines()[1 : count + 2]) == sorted(profile)


def test_large_profile_leaves_room_for_matches(ana: SyncUserMemory) -> None:
    ana.store("Prefers short answers", type="preference")
    ana.store("Rents a garden", valid_from="2024-01-01T12:00:00Z")
    store_stamps(ana, 100)
    ana.add(["The garden has a pond", "No worries"], thread="first")
    ana.add("You got this", thread="second")

    text = ana.recall("garden", max_tokens=400).text

    assert '- "Prefers short answers"' in text
    assert '- [2024-01-01] "Rents a garden"' in text
    assert "pond" in text
    assert "You got this" not in text


@needs_model
def test_large_profile_is_ranked_by_meaning(tmp_path: Path) -> None:
    with cortex.open(tmp_path / "memory.db", embedder_kind="local", embedder_folder=str(MODELS)) as memory:
        user = memory.for_user("ana")
        user.store("Is vegetarian")
        store_stamps(user, 30)
        user.add([f"Suggest a dinner for day {number}" for number in range(20)])

        assert "vegetarian" in user.recall("Suggest a dinner tonight", max_tokens=200).text


def test_long_replies_do_not_crowd_out_the_user(ana: SyncUserMemory) -> None:
    add_garden_chat(ana)

    assert ana.recall("When do I water the garden?", max_tokens=800).text.count("I planted") == 15


def test_larger_budget_brings_more_replies(ana: SyncUserMemory) -> None:
    add_garden_chat(ana)

    small, large = (ana.recall("What did you say about soil?", max_tokens=budget).text for budget in (2_000, 6_000))

    assert large.count('"assistant: ') >= 3 * small.count('"assistant: ')


def test_reply_is_cut_to_its_relevant_passage(ana: SyncUserMemory) -> None:
    ana.add({"role": "assistant", "content": f"{ADVICE}60. Copper tape stops slugs.\n{ADVICE}"})

    briefing = ana.recall("What did you suggest against slugs?", max_tokens=200)

    assert "Copper tape stops slugs." in briefing.text
    assert briefing.facts[0].abridged


def test_spare_room_shows_whole_replies(ana: SyncUserMemory) -> None:
    ana.add([{"role": "assistant", "content": ADVICE}] * 2)

    briefing = ana.recall(max_tokens=2_000)

    assert [fact.abridged for fact in briefing.facts] == [True, False]
    assert briefing.tokens <= 2_000


def test_filter_applies_to_profile_and_both_roles(ana: SyncUserMemory) -> None:
    store_stamps(ana, 30)
    add_garden_chat(ana)

    briefing = ana.recall("my garden stamp", meta={"role": "assistant"})

    assert {fact.content.partition(":")[0] for fact in briefing.facts} == {"assistant"}


def test_line_has_the_senders_day(ana: SyncUserMemory) -> None:
    ana.add({"role": "user", "content": "I fly tomorrow", "created_at": "2024-12-14T18:30:00-08:00"})

    assert "[2024-12-14]" in ana.recall().text


def test_edit_does_not_make_a_message_the_latest(ana: SyncUserMemory) -> None:
    first = ana.add([f"Small talk number {number}" for number in range(40)]).facts[0]
    ana.revise(first.id, content="Corrected")

    assert "Corrected" not in ana.recall(max_tokens=200).text
