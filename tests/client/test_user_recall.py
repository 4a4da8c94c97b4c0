"""A user's recall has the profile and the standing requests, and then as many matches as fit."""

from pathlib import Path

import pytest

import cortex
from cortex.base import limits
from cortex.client.api import SyncCortex
from cortex.client.user_memory import SyncUserMemory
from cortex.errors import Invalid
from cortex.memory.recall.chat import estimate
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
    ana.store("Has a long story. " * 40)
    profile = ana.recall(types=["knowledge"], max_tokens=20_000).text.splitlines()[1:]
    budget = 2 * sum(estimate(f"\n{line}") for line in profile)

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

    small, large = (ana.recall("What did you say about soil?", max_tokens=budget).text for budget in (1_000, 4_000))

    assert large.count('"assistant: ') >= 3 * small.count('"assistant: ')


def test_reply_is_cut_to_its_relevant_passage(ana: SyncUserMemory) -> None:
    ana.add({"role": "assistant", "content": f"{ADVICE}60. Copper tape stops slugs.\n{ADVICE}"})

    briefing = ana.recall("What did you suggest against slugs?", max_tokens=200)

    assert "Copper tape stops slugs." in briefing.text
    assert briefing.facts[0].abridged


def test_spare_room_shows_whole_replies(ana: SyncUserMemory) -> None:
    ana.add([{"role": "assistant", "content": ADVICE}] * 2)

    briefing = ana.recall(max_tokens=1_500)

    assert [fact.abridged for fact in briefing.facts] == [True, False]
    assert briefing.tokens <= 1_500


def test_filter_applies_to_profile_and_both_roles(ana: SyncUserMemory) -> None:
    store_stamps(ana, 30)
    add_garden_chat(ana)

    briefing = ana.recall("my garden stamp", meta={"role": "assistant"})

    assert {fact.content.partition(":")[0] for fact in briefing.facts} == {"assistant"}


def test_line_has_the_senders_day(ana: SyncUserMemory) -> None:
    ana.add({"role": "user", "content": "I fly tomorrow", "created_at": "2024-12-14T18:30:00-08:00"})

    assert "Saturday 2024-12-14" in ana.recall().text


def test_edit_does_not_make_a_message_the_latest(ana: SyncUserMemory) -> None:
    first = ana.add([f"Small talk number {number}" for number in range(40)]).facts[0]
    ana.revise(first.id, content="Corrected talk number 0")

    assert "Corrected" not in ana.recall(max_tokens=200).text


def add_hotel_chat(user: SyncUserMemory) -> None:
    user.add([f"Is hotel number {number} near the station, and has it a pool?" for number in range(60)])


@pytest.mark.parametrize("budget", [300, 2_000, 8_000])
@pytest.mark.parametrize("query", ["hotel", None])
def test_full_recall_spends_its_budget(local: SyncCortex, budget: int, query: str | None) -> None:
    ana = local.for_user("ana")
    for _ in range(8):
        add_hotel_chat(ana)

    briefing = ana.recall(query, max_tokens=budget)

    assert 0.93 * budget <= estimate(briefing.text) <= briefing.tokens <= budget
    assert briefing.omitted


def test_standing_request_is_in_every_recall(any_memory: SyncCortex, prefix: str) -> None:
    ana = any_memory.for_user("ana", prefix)
    ana.add(["Always give prices in euros", {"role": "assistant", "content": "Always pack an umbrella."}])
    any_memory.for_user("bob", prefix).add("Never suggest pork")
    add_hotel_chat(ana)

    for query in ("Which hotel?", None):
        text = ana.recall(query, max_tokens=300).text
        assert '"user: Always give prices in euros"' in text
        assert "umbrella" not in text
        assert "pork" not in text


@pytest.mark.parametrize(
    "later", ["From now on, give prices in dollars.", "Always give prices in dollars", "Never give prices in euros"]
)
def test_later_request_replaces_the_earlier(ana: SyncUserMemory, later: str) -> None:
    ana.add(["Always give prices in euros", later], thread="first")
    add_hotel_chat(ana)

    text = ana.recall("Which hotel?", max_tokens=400).text

    assert later in text
    assert "Always give prices in euros" not in text


@pytest.mark.parametrize(
    "messages",
    [
        ["Never suggest recipes with peanuts", "Never suggest recipes with shellfish"],
        ["Never book trips in July", "Never book trips in August"],
        ["Always give prices in euros", "Always give distances in miles"],
        ["Always give prices in euros", "Use dollars instead of euros"],
        ["Always give prices in euros", "Stop giving prices in euros"],
        ["Always give prices in euros", "Please stop doing that."],
        ["Always answer in French", "Switch back to English."],
    ],
)
def test_request_stays_if_its_replacement_is_uncertain(ana: SyncUserMemory, messages: list[str]) -> None:
    ana.add(messages, thread="first")
    add_hotel_chat(ana)

    briefing = ana.recall("Which hotel?", max_tokens=400)

    assert [fact.content for fact in briefing.facts[:2]] == [f"user: {text}" for text in messages]


@pytest.mark.parametrize(
    "ending", ["The quiz is over", "Game over!", "That's enough, thanks", "I think we can end our little quiz here"]
)
def test_request_of_a_game_comes_with_the_end_of_the_game(ana: SyncUserMemory, ending: str) -> None:
    messages = ["Let's do a quiz. From now on, answer in one word", "I flew over Paris with my aunt once", ending]
    ana.add(messages, thread="first")
    ana.add("Well done", thread="second")
    add_hotel_chat(ana)

    requests = ana.recall("Which hotel?", max_tokens=400).text.partition("Chat on")[0]

    assert [text for text in (*messages, "Well done") if text in requests] == [messages[0], ending]


def test_standing_request_follows_edits_and_filters(ana: SyncUserMemory) -> None:
    request = ana.add("Always give prices in euros", thread="first", meta={"app": "shop"}).facts[0]
    add_hotel_chat(ana)
    ana.revise(request.id, content="Always answer briefly")

    assert "briefly" in ana.recall("hotel", max_tokens=300).text
    assert "euros" not in ana.recall("hotel", max_tokens=300).text
    assert ana.recall("hotel", meta={"app": "bank"}).text == ""
    ana.retract(request.id)
    assert "briefly" not in ana.recall("hotel", max_tokens=300).text


def test_long_message_with_a_request_is_whole_if_it_matches_or_fits(ana: SyncUserMemory) -> None:
    ana.add("We sailed to Elba and it was lovely. " * 12 + "Please always answer briefly.", thread="first")
    add_hotel_chat(ana)

    assert '"user: … Please always answer briefly."' in ana.recall("hotel", max_tokens=400).text
    assert ana.recall("Elba", max_tokens=400).text.count("Elba") == 12
    assert ana.recall("hotel", max_tokens=800).text.count("Elba") == 12


@pytest.mark.parametrize("budget", [300, 800])
def test_request_keeps_the_words_that_take_it_back(ana: SyncUserMemory, budget: int) -> None:
    opening = "We sailed to Elba and it was lovely. " * 12
    ana.add(f"{opening}Always book the cheapest room. No, scratch that.", thread="first")
    add_hotel_chat(ana)

    assert 'Always book the cheapest room. No, scratch that."' in ana.recall("hotel", max_tokens=budget).text


def test_long_message_with_a_request_leaves_room_for_short_ones(ana: SyncUserMemory) -> None:
    ana.add("Always give prices in euros", thread="first")
    ana.add("Always answer briefly. " + "We sailed to Elba and it was lovely. " * 12, thread="first")
    add_hotel_chat(ana)

    for budget in range(500, 700, 20):
        assert "euros" in ana.recall("hotel", max_tokens=budget).text


@pytest.mark.parametrize("budget", range(70, 200, 20))
def test_short_message_is_whole_or_absent(local: SyncCortex, budget: int) -> None:
    ana = local.for_user("ana")
    ana.add("I planned to take the job in Leeds. " + "The flat was dear and small. " * 12 + "We decided against it.")

    text = ana.recall("job in Leeds", max_tokens=budget).text

    assert ("Leeds" in text) == ("against it" in text) == (budget > 140)


@pytest.mark.parametrize("heading", ["## Ferries", "**Ferries**", "These are the ferries:"])
def test_reply_is_never_a_bare_heading(ana: SyncUserMemory, heading: str) -> None:
    item = f"- Ferry {'1-2-3-4-5 ' * 45}\n"
    ana.add({"role": "assistant", "content": f"Here it is.\n\n{heading}\n\n{item * 2}"})
    ana.add({"role": "assistant", "content": f"## Ferries\n\nThe night ferry has cabins.\n\n## Garden\n{ADVICE}"})

    lines = [line for line in ana.recall("ferries", max_tokens=300).text.splitlines() if "assistant" in line]

    assert any("cabins" in line for line in lines)
    assert all("cabins" in line or "1-2-3" in line for line in lines)


def test_parallel_chats_are_kept_apart(ana: SyncUserMemory) -> None:
    turns = [("boat", "Sell the boat?"), ("car", "Sell the car?"), ("boat", "Yes"), ("car", "No")]
    for minute, (thread, text) in enumerate(turns):
        ana.add({"role": "user", "content": text, "created_at": f"2024-03-05T12:0{minute}:00Z"}, thread=thread)

    assert ana.recall("sell").text.splitlines()[1:] == [
        "Chat on Tuesday 2024-03-05:",
        '- "user: Sell the boat?"',
        '- "user: Yes"',
        "Chat on Tuesday 2024-03-05:",
        '- "user: Sell the car?"',
        '- "user: No"',
    ]


def test_later_message_of_an_earlier_chat_comes_last(ana: SyncUserMemory) -> None:
    turns = [("a", 8, "Hello"), ("a", 9, "Still there?"), ("b", 10, "I fly on Monday"), ("a", 15, "I fly on Friday")]
    for thread, hour, text in turns:
        ana.add({"role": "user", "content": text, "created_at": f"2024-03-05T{hour:02}:00:00Z"}, thread=thread)

    assert ana.recall("fly").text.splitlines()[1:] == [
        "Chat on Tuesday 2024-03-05:",
        '- "user: Hello"',
        '- "user: Still there?"',
        "Chat on Tuesday 2024-03-05:",
        '- "user: I fly on Monday"',
        "Chat on Tuesday 2024-03-05:",
        '… "user: I fly on Friday"',
    ]


def test_missing_start_of_a_chat_is_marked(ana: SyncUserMemory) -> None:
    added = ana.add(["Order the cake?", "Yes"])
    ana.retract(added.facts[0].id)

    assert ana.recall().text.splitlines()[2:] == ['… "user: Yes"']


def test_missing_messages_are_marked(ana: SyncUserMemory) -> None:
    added = ana.add(["Sell the boat?", "Or paint it?", "Yes"])
    ana.retract(added.facts[1].id)

    assert ana.recall().text.splitlines()[2:] == ['- "user: Sell the boat?"', '… "user: Yes"']


def test_documents_compete_as_matches(ana: SyncUserMemory) -> None:
    store_stamps(ana, 5)
    for subject in ("lease", "boiler", "pension", "visa", "insurance", "recipe"):
        ana.store(f"This is a sentence about the {subject} and its terms. " * 50)

    text = ana.recall("boiler", max_tokens=800).text

    assert text.count("Owns stamp") == 5
    assert "boiler" in text
    assert "recipe" in ana.recall(max_tokens=800).text


@pytest.mark.parametrize("per_word", [0.5, 1, 6])
def test_own_counter_sets_the_budget(any_memory: SyncCortex, prefix: str, per_word: float) -> None:
    ana = any_memory.for_user("ana", prefix)
    add_hotel_chat(ana)
    add_hotel_chat(ana)

    def count_tokens(text: str) -> int:
        return int(per_word * len(text.split()))

    briefing = ana.recall("hotel", max_tokens=600, count_tokens=count_tokens)

    assert 510 <= count_tokens(briefing.text) <= 600
    assert briefing.tokens == count_tokens(briefing.text)
    assert briefing.max_tokens == 600


def test_counter_must_return_a_number(ana: SyncUserMemory) -> None:
    with pytest.raises(Invalid, match="must return a number, not a list"):
        ana.recall(count_tokens=str.split)


def test_budget_below_the_shortest_recall_is_refused(local: SyncCortex) -> None:
    ana = local.for_user("ana")
    assert ana.recall(count_tokens=len).text == ""
    ana.add("Hello")

    with pytest.raises(Invalid, match="the shortest recall has"):
        ana.recall(max_tokens=100, count_tokens=len)
