"""Huge values are refused or shortened before they are parsed."""

import tracemalloc

import pytest

import cortex
from cortex.base import limits, times
from cortex.client.api import SyncCortex
from cortex.memory.index import full_text
from cortex.ops import fields


def test_huge_time_is_refused_unparsed(local: SyncCortex) -> None:
    message = {"role": "user", "content": "Hello", "created_at": "9:00 " * 2_000_000}

    with pytest.raises(cortex.Invalid, match=r"invalid time .*\(too long\)"):
        local.for_user("ana").add(message)


def test_huge_speaker_is_not_split_into_words(local: SyncCortex) -> None:
    user = local.for_user("ana")
    user.add("Hello")
    name = "Jo " * 1_000_000

    tracemalloc.start()
    try:
        (fact,) = user.add({"role": "user", "content": "Hello again", "name": name}).facts
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert fact.content.startswith("Jo Jo ")
    assert peak_bytes < 10 * len(name)


def test_time_may_be_padded() -> None:
    start, _ = times.read_span(f"{' ' * 1_000}2026-03-01T09:00:00Z\n", times.now())

    assert start == "2026-03-01T09:00:00.000000Z"


def test_huge_meta_is_refused_before_it_is_walked(local: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fields, "_check_depth", lambda *_: pytest.fail("the value was walked"))

    with pytest.raises(cortex.TooLarge, match="meta is too long"):
        local.store("Hello", meta={"rows": [[]] * 100_000})


@pytest.mark.parametrize("method", ["search", "recall"])
def test_only_the_beginning_of_a_query_is_parsed(
    either_store: SyncCortex, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    user = either_store.for_user("ana")
    user.store("Keeps a zebra")
    lengths = []
    choose_terms = full_text._choose_terms

    def measure(words: str) -> object:
        lengths.append(len(words))
        return choose_terms(words)

    monkeypatch.setattr(full_text, "_choose_terms", measure)
    query = " " * limits.QUERY_READ_CHARS + "zebra " + "stripes " * 100_000

    assert "Keeps a zebra" in str(getattr(user, method)(query))
    assert 0 < max(lengths) <= limits.QUERY_READ_CHARS
