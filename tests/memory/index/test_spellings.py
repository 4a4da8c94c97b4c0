"""Search finds other spellings of a word, and identifiers that start with one."""

import pytest

from cortex.memory.index import special_letters
from cortex.requests import SearchFacts
from embedders import contents, forget

SPELLINGS = [
    ("Straße", "strasse"), ("Łódź", "lodz"), ("Wrocław", "Wroclaw"), ("Białołęka", "bialoleka"),
    ("København", "kobenhavn"), ("Søren", "Soeren"), ("Ærø", "aero"), ("Đorđe", "djordje"), ("Đà", "da"),
    ("cœur", "coeur"), ("Þórður", "thordur"), ("Diyarbakır", "diyarbakir"), ("Großschifffahrtsstraße", "GROSSSCHIFFFAHRTSSTRASSE"),
]  # fmt: skip


def find_by_hash(memory, query):
    hits = memory.call(SearchFacts(query=query, mode="text")).hits
    return [hit.snippet[start:end] for hit in hits for start, end in hit.highlights]


@pytest.mark.parametrize("pairs", [SPELLINGS, [pair[::-1] for pair in SPELLINGS]], ids=["to letters", "to ASCII"])
def test_special_letters_match_their_ascii_spelling(memory, pairs):
    for stored, _ in pairs:
        memory.store(f"Meet at {stored} soon")

    assert [[stored] for stored, _ in pairs] == [find_by_hash(memory, asked) for _, asked in pairs]


def test_an_identifier_finds_those_that_start_with_it(memory):
    for name in ("getUserProfile", "getUser", "getUsage", "getKeyName", "UserProfileCache", "username"):
        memory.store(f"Call {name} first")

    assert find_by_hash(memory, "where is getUser()?") == ["getUser", "getUserProfile"]
    assert find_by_hash(memory, "getKey") == ["getKeyName"]
    assert find_by_hash(memory, "UserProfile") == ["UserProfileCache"]
    assert find_by_hash(memory, "user") == []


def test_new_spelling_invalidates_a_cached_result(memory):
    memory.store("The strasse is closed")
    request = SearchFacts(query="strasse", mode="text")
    memory.call(request)
    memory.store("Die Straße ist offen")

    assert len(contents(memory.call(request))) == 2


def find_uncached(memory, query):
    return contents(memory.call(SearchFacts(query=query, mode="text", use_cache=False)))


@pytest.mark.parametrize("limit", ["UNSEEN_ROWS_MAX", "SCANNED_BYTES_MAX"])
def test_special_letter_is_found_before_and_after_its_row_was_read(memory, monkeypatch, limit):
    monkeypatch.setattr(special_letters, "SCANNED_ROWS_MAX", 1)
    monkeypatch.setattr(special_letters, limit, 1)
    for text in ("a plain text", "a café", "ØRESUND bridge", "another text"):
        memory.store(text)

    assert [find_uncached(memory, "oresund") for _ in range(6)] == [["ØRESUND bridge"]] * 6


@pytest.mark.parametrize("labels", [{"tags": ["straße"]}, {"key": "straße"}], ids=["tag", "key"])
def test_first_special_letter_may_come_from_another_process(memory, labels):
    memory.store("a plain text")
    assert find_uncached(memory, "strasse") == []

    with memory.reopen() as other:
        other.store("closed on Monday", **labels)

    assert find_uncached(memory, "strasse") == ["closed on Monday"]


def test_special_letter_is_found_in_the_row_of_a_forgotten_fact(memory):
    memory.store("a plain text")
    last = memory.store("another text")
    assert find_uncached(memory, "strasse") == []

    forget(memory, last.id)
    memory.store("Die Straße ist offen")

    assert find_uncached(memory, "strasse") == ["Die Straße ist offen"]


def test_only_the_letters_in_the_database_are_looked_up(memory):
    memory.store("Die Straße zum Café")

    assert memory.run(memory.app.context.database.read(lambda tx: special_letters.list_possible(tx, None, 1))) == {"ß"}
