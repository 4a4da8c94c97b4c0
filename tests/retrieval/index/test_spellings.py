"""Search finds other spellings of a word, and identifiers that start with one."""

import pytest

from cortex.requests import SearchFacts
from embedders import contents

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
