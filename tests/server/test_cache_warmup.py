"""Frequent queries are cached at start-up, and forgetting a fact deletes the saved queries."""

import json
from typing import Any

from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.server import cache_warmup
from embedders import forget
from memory_harness import Memory


def call_twice(memory: Memory, *requests: Any) -> None:
    for _ in range(2):
        for request in requests:
            memory.call(request)


def read_frequent_requests(memory: Memory) -> list[Any]:
    connection = memory.sql()
    try:
        return [json.loads(text) for (text,) in connection.execute("SELECT request FROM asked_often")]
    finally:
        connection.close()


def test_frequent_queries_are_cached_at_startup(memory: Memory) -> None:
    memory.store("a red boat")
    call_twice(memory, SearchFacts(query="red"), SearchFacts(query="red", project="home"), Recall())
    memory.call(SearchFacts(query="asked once"))

    memory._runner.run(cache_warmup.save_top_questions(memory.app))
    with memory.reopen() as other:
        ready = other._runner.run(cache_warmup.warm_cache(other.app))
        found = other.call(SearchFacts(query="red"))

        assert ready == 3
        assert other.app.context.answers.given == 1
        assert len(found.hits) == 1


def test_entries_from_another_version_are_skipped(memory: Memory) -> None:
    connection = memory.sql()
    for text in (
        "junk",
        '["memory.none", {}]',
        '["memory.search", {"colour": 1}]',
        '["memory.search", {"query": "a"}]',
    ):
        connection.execute("INSERT INTO asked_often (request) VALUES (?)", (text,))
    connection.close()

    assert memory._runner.run(cache_warmup.warm_cache(memory.app)) == 1


def test_forget_permanently_deletes_saved_queries(memory: Memory) -> None:
    fact = memory.store("a red boat")
    with memory.reopen() as other:
        for each in (memory, other):
            call_twice(each, SearchFacts(query="the red boat of old"))
            each._runner.run(cache_warmup.save_top_questions(each.app))
        assert len(read_frequent_requests(memory)) == 1

        forget(memory, fact.id)
        left = read_frequent_requests(memory)
        other._runner.run(cache_warmup.save_top_questions(other.app))

        assert [left, read_frequent_requests(memory)] == [[], []]
