"""Time phrases in queries: which period is understood, and how search and recall prefer it."""

from datetime import date, timedelta

import pytest

from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import NewFact
from cortex.memory.search.period_ranking import describe_period
from cortex.memory.search.time_phrases import find_time_phrase
from cortex.requests import EnablePrivate, Recall, SearchFacts, StoreFacts
from embedders import contents, embed
from zones import NEW_YORK, TOKYO, local_zone

THURSDAY = "2026-12-17T10:00:00.000000Z"
# On one subject, but no updates of each other: recall would put a later one first.
VAT = "Invoices from billing show the VAT number of each company"
CARDS = "Failed card charges are retried by billing after three hours"
MAILS = "Reminder mails for billing leave through a separate queue"

PERIODS = {
    "today | this morning | earlier today | heute": "2026-12-17",
    "yesterday | yesterday evening | a day ago | вчера | 昨天": "2026-12-16",
    "the day before yesterday | 2 days ago | two days back | on Tuesday | last Tuesday | on the 15th": "2026-12-15",
    "last Thursday | Thursday of last week": "2026-12-10",
    "on November 12th | 12 Nov | the 12th of November | Nov. 12, 2026 | 2026-11-12 | 12.11.2026 | on 11/12": "2026-11-12",
    "12 Nov 2025 | 11/12/2025 | 2025年11月12日 | on November 12 last year": "2025-11-12",
    "on December 24": "2025-12-24",
    "May 3 | 3 May | on 3 may": "2026-05-03",
    "in May | last May | May 2026 | 2026-05 | im Mai | 5月": "2026-05-01 to 2026-05-31",
    "twenty-one days ago | on 2026-11-26T10:00:00Z": "2026-11-26",
    "half a year ago | in the month of June": "2026-06-01 to 2026-06-30",
    "the other day": "2026-12-10 to 2026-12-16",
    "this week": "2026-12-14 to 2026-12-20",
    "last week | in the previous week": "2026-12-07 to 2026-12-13",
    "two weeks ago | the week before last | a fortnight ago": "2026-11-30 to 2026-12-06",
    "last weekend | over the weekend": "2026-12-12 to 2026-12-13",
    "this month": "2026-12-01 to 2026-12-31",
    "last month | a month ago | back in November": "2026-11-01 to 2026-11-30",
    "last year | in 2025": "2025-01-01 to 2025-12-31",
    "last quarter | in Q3": "2026-07-01 to 2026-09-30",
    "in the last 3 days | over the past three days | since Monday | after December 13": "2026-12-14 to 2026-12-17",
    "in the past week | during the last week": "2026-12-10 to 2026-12-17",
    "in the last 2 hours": "2026-12-17 08:00 to 2026-12-17",
    "since October": "2026-10-01 to 2026-12-17",
    "before March": "up to 2026-02-28",
    "between May and June | from May 1 to June 30, 2026 | in May or June": "2026-05-01 to 2026-06-30",
    "in early October": "2026-10-01 to 2026-10-13",
    "in the first week of June 2023": "2023-06-01 to 2023-06-07",
    "the week before 9 June 2023": "2023-06-02 to 2023-06-08",
}
NO_PHRASES = [
    "May I see the protest march", "what did June say", "port 8080 may be open, says Jan", "retry 3 may fail",
    "this may fail", "from May's notes", "in Spring Boot", "backups run every Monday", "ship by 12 November",
    "why does date.today() fail", "read logs/2026-11-12.txt", "port 2025", "the last day of the month",
    "on the 3rd attempt", "the last session", "99999999999月", "0001-01-01", "2026-13-45", "monday", "October",
    "invoices go out on the 3rd", "deploy tuesday", "failed Friday backup", "what is the Monday meeting about",
]  # fmt: skip


@pytest.fixture(autouse=True)
def _utc():
    with local_zone("UTC0"):
        yield


@pytest.fixture
def memory(memory_factory):
    opened = memory_factory(embedder=WordEmbedder())
    opened.clock.set(THURSDAY)
    return opened


def store(memory, dated, **fields):
    facts = [NewFact(content=text, valid_from=f"{day}T12:00:00Z", **fields) for text, day in dated.items()]
    memory.call(StoreFacts(facts=facts))
    embed(memory)


def search(memory, query, **request):
    return contents(memory.call(SearchFacts(query=query, **request)))


def recall(memory, query, **request):
    return [fact.content for fact in memory.call(Recall(query=query, **request)).facts]


def test_phrase_is_removed_from_the_query_and_parsed_to_a_period():
    for phrases, label in PERIODS.items():
        for text in phrases.split(" | "):
            phrase = find_time_phrase(f"what broke {text} in billing", THURSDAY)
            assert phrase is not None, text
            assert phrase.text == text
            assert phrase.rest == "what broke in billing"
            assert describe_period(phrase).label == label


def test_names_verbs_code_and_deadlines_are_no_phrases():
    assert [query for query in NO_PHRASES if find_time_phrase(query, THURSDAY)] == []


def test_dated_fact_ranks_first_among_hundreds_on_its_subject(memory):
    days = (date(2026, 9, 30) - timedelta(days=back) for back in range(240))
    store(memory, {f"We decided billing rule {number}": day for number, day in enumerate(days)})
    right = "Billing retries a failed card charge three times and then mails the customer"
    store(memory, {right: "2026-12-09", "The office plants need water": "2026-12-09"})
    question = "what did we decide about billing"

    assert right not in search(memory, question, top_k=200)
    for mode in ("hybrid", "text"):
        found = search(memory, f"{question} last week?", mode=mode)
        assert right == found[0] == recall(memory, f"{question} last week?", mode=mode)[0]
        assert sum("billing rule" in text for text in found) == 9
    assert right == search(memory, "billing on December 9", mode="semantic")[0]


def test_a_period_without_facts_hides_nothing(memory):
    store(memory, {"Billing runs nightly": "2026-01-05", "Lunch is at noon": "2026-12-16"})
    result = memory.call(SearchFacts(query="billing yesterday", mode="text"))

    assert contents(result) == ["Billing runs nightly"]
    assert result.period.phrase == "yesterday"
    assert result.period.label == "2026-12-16"
    assert result.terms == ["billing"]
    assert "Preferring facts dated 2026-12-16." in memory.call(Recall(query="billing yesterday")).text


@pytest.mark.parametrize("mode", ["hybrid", "text", "semantic"])
def test_a_phrase_alone_lists_its_period(memory, mode):
    store(memory, {"Lunch moved": "2026-12-08", "Tests got slow": "2026-12-10", "Old news": "2026-11-01"})
    store(memory, {"Use Postgres": "2026-12-07"}, type="decision")
    result = memory.call(SearchFacts(query="what happened last week", mode=mode))

    assert result.close
    assert contents(result)[:3] == ["Tests got slow", "Lunch moved", "Use Postgres"]
    assert recall(memory, "what did we decide last week?", mode=mode)[0] == "Use Postgres"


@pytest.mark.parametrize("mode", ["hybrid", "text"])
def test_a_fact_that_names_the_time_stays_first(memory, mode):
    naming = {
        "freeze on November 12": "The freeze starts on November 12",
        "when is the freeze, 12th Nov?": "The freeze starts on November 12",
        "do we deploy on Monday": "We deploy on Monday",
        "review from May": "May wrote the review",
    }
    store(memory, dict.fromkeys(naming.values(), "2025-01-01"))
    store(
        memory, {"The freeze was long": "2026-11-12", "One deploy broke": "2026-12-14", "A review came": "2026-05-05"}
    )
    store(memory, {"The review may slip": "2025-01-01"})

    assert naming == {query: search(memory, query, mode=mode)[0] for query in naming}
    assert search(memory, "what did we deploy on Monday", mode=mode)[0] == "One deploy broke"


def test_month_without_a_year_means_the_latest_with_matches(memory):
    store(
        memory, {"Billing a": "2024-10-05", "Billing b": "2025-10-05", "Billing c": "2026-02-01", "Tea": "2026-10-05"}
    )
    result = memory.call(SearchFacts(query="billing in October"))

    assert contents(result)[0] == "Billing b"
    assert result.period.label == "2025-10-01 to 2025-10-31"


def test_phrases_are_relative_to_as_of(memory):
    store(memory, {VAT: "2026-03-01", CARDS: "2026-03-09", MAILS: "2026-03-04"})

    assert search(memory, "billing yesterday", as_of="2026-03-10")[0] == CARDS
    assert recall(memory, "billing last week", as_of="2026-03-10")[0] == MAILS


def test_cached_result_expires_at_midnight_and_on_time_zone_change(memory):
    store(memory, {VAT: "2026-12-15", CARDS: "2026-12-16"})
    memory.clock.set("2026-12-17T23:59:30Z")

    def first():
        return {search(memory, "billing 2 days ago")[0], recall(memory, "billing 2 days ago")[0]}

    assert {VAT} == first() == first()
    with local_zone(TOKYO):
        assert first() == {CARDS}
    memory.clock.advance(seconds=40)
    assert first() == {CARDS}
    with local_zone(NEW_YORK):
        assert first() == {VAT}


def test_new_fact_in_the_period_invalidates_a_cached_result(memory):
    store(memory, {"Tea": "2026-12-16"})
    assert search(memory, "what happened yesterday", mode="text") == ["Tea"]
    store(memory, {"Coffee": "2026-12-16"})

    assert search(memory, "what happened yesterday", mode="text") == ["Coffee", "Tea"]


def test_period_also_applies_to_the_private_database(memory):
    memory.call(EnablePrivate())
    store(memory, {"Billing now retries failed charges twice": "2026-12-16", "Billing is hard": "2026-01-01"})
    memory.store("Billing is mine", private=True, valid_from="2026-02-01")
    memory.store("Billing had a long outage at night", private=True, valid_from="2026-10-10")

    for find in (search, recall):
        assert find(memory, "billing yesterday", mode="text")[0] == "Billing now retries failed charges twice"
        assert find(memory, "billing in October", mode="text")[0] == "Billing had a long outage at night"
        assert find(memory, "what happened yesterday", mode="text")[0] == "Billing now retries failed charges twice"


def test_a_month_before_the_year_one_is_no_phrase():
    assert find_time_phrase("what happened in May", "0001-02-01T00:00:00.000000Z") is None
