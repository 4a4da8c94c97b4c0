"""Segments of packed sign bits give the same results as the rows, even if they are damaged."""

import itertools
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from cortex.admin.database_file import Reindex
from cortex.admin.doctor import Diagnose
from cortex.base import limits
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index import vector_index, vector_segments, vector_store
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from embedders import MemoryFactory, contents, embed, search_semantic
from memory_harness import Memory
from sampling import mark_cases

SIZE = 16
QUERIES = ("the red boat", "a blue car", "river number 7", "said in a talk")


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(vector_store, "SEGMENT_VECTORS", SIZE)
    # Else every search of these few is exact.
    monkeypatch.setattr(vector_index, "CANDIDATES_MIN", 12)
    monkeypatch.setattr(limits, "LIST_DEPTH", 3)


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """An open memory with vectors of two kinds, in segments, retired and removed ones among them."""
    memory = memory_factory(embedder=WordEmbedder(64))
    kinds = ("the red boat number", "a blue car number", "the green river number")
    given = [NewFact(content=f"{kinds[n % 3]} {n}", project=("work", "home")[n % 2]) for n in range(60)]
    ids = [fact.id for fact in memory.call(StoreFacts(facts=given)).facts]
    memory.call(
        StoreFacts(facts=[NewFact(content=f"turn {n} said in a talk", thread="talk", seq=n) for n in range(20)])
    )
    embed(memory)
    for number in (3, 17, 44):
        memory.call(ReviseFact(id=ids[number], content=f"the red boat number {number} revised"))
    memory.call(RetractFact(id=ids[9]))
    memory.call(ForgetFact(id=ids[21]))
    assert embed(memory).pending == 0
    return memory


def answers(memory: Memory) -> list[Any]:
    asked = [
        *({"query": query, "all_projects": True} for query in QUERIES),
        *({"query": query, "project": "home", "top_k": 1} for query in QUERIES),
    ]
    return [
        [(hit.fact.id, hit.score, hit.snippet) for hit in search_semantic(memory, top_k=3, **one).hits]
        if "top_k" not in one
        else contents(search_semantic(memory, **one))
        for one in asked
    ]  # type: ignore[arg-type]


def rows(memory: Memory, sql: str, *bindings: object) -> list[Any]:
    connection = memory.sql()
    try:
        return list(connection.execute(sql, bindings))
    finally:
        connection.close()


def segments(memory: Memory) -> list[tuple[int, int]]:
    return rows(memory, "SELECT first_id, last_id FROM vector_segment ORDER BY first_id")


def are_whole(memory: Memory) -> bool:
    """Whether segments hold every vector but the last few, each segment as it was written and not too long."""
    held = rows(memory, "SELECT first_id, last_id, packed, digest FROM vector_segment ORDER BY first_id")
    records = [
        np.frombuffer(packed, dtype=vector_segments.make_record_dtype(64))["id"].tolist() for _, _, packed, _ in held
    ]
    there = [row_id for (row_id,) in rows(memory, "SELECT id FROM vector ORDER BY id")]
    packed = [row_id for record in records for row_id in record]
    return (
        packed == there[: len(packed)]
        and len(there) - len(packed) < SIZE
        and max(map(len, records)) <= SIZE
        and all(vector_store.compute_digest(packed) == digest for _, _, packed, digest in held)
    )


def start_and_search(memory: Memory) -> tuple[Memory, list[Any]]:
    """A new process with its answers."""
    memory.close()
    other = memory.reopen()
    return other, answers(other)


def read_rows(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, int]]:
    """A list that will hold what is read from rows, not from segments."""
    read: list[tuple[int, int]] = []
    real = vector_segments.read_records

    def record_read(tx: Any, number: Any, dimension: int, first: int, last: int) -> Any:
        read.append((first, last))
        return real(tx, number, dimension, first, last)

    monkeypatch.setattr(vector_segments, "read_records", record_read)
    return read


def test_vectors_are_packed_once_after_a_threshold(memory: Memory) -> None:
    assert len(segments(memory)) >= 5
    assert are_whole(memory)


def test_new_process_gets_the_same_results_from_segments(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    right = answers(memory)
    last = segments(memory)[-1][1]
    read = read_rows(monkeypatch)

    from_segments, found = start_and_search(memory)
    with_few_rows = list(read)
    for (first,) in rows(from_segments, "SELECT first_id FROM vector_segment"):
        connection = from_segments.sql()
        connection.execute("DELETE FROM vector_segment WHERE first_id = ?", (first,))
        connection.close()
    from_rows, found_by_rows = start_and_search(from_segments)
    from_rows.close()

    assert right == found
    assert right == found_by_rows
    assert all(first > last for first, _ in with_few_rows)
    assert (1, read[-1][1]) in read


def test_joined_projects_are_searched_alike_from_segments_and_from_memory(memory: Memory) -> None:
    asked = {"query": "the red boat", "project": "work", "top_k": 60}
    before = len(search_semantic(memory, **asked).hits)

    memory.call(RenameProject(old="home", new="work", join=True))
    embed(memory)
    kept_up = search_semantic(memory, **asked)
    memory.close()

    assert len(kept_up.hits) > before
    with memory.reopen() as other:
        assert contents(kept_up) == contents(search_semantic(other, **asked))


Damage = Callable[[bytes], bytes]
DAMAGES: dict[str, Damage] = {
    "cut short": lambda packed: packed[: len(packed) // 2],
    "cut within a record": lambda packed: packed[:-3],
    "cut by whole records": lambda packed: packed[: len(packed) // 32 // 2 * 32],
    "emptied": lambda packed: b"",
    "altered": lambda packed: packed[:60] + bytes([packed[60] ^ 255]) + packed[61:],
    "longer": lambda packed: packed + packed[:32],
}

DAMAGED = list(itertools.product([(0,), (2,), (-1,), (0, 2), (1, 2, 3)], DAMAGES))


@pytest.mark.parametrize(("places", "damage"), mark_cases(DAMAGED, lambda *case: case in DAMAGED[::5]))
def test_damaged_segments_change_no_result_and_are_repacked(
    memory: Memory, places: tuple[int, ...], damage: str
) -> None:
    right = answers(memory)
    packed = segments(memory)
    connection = memory.sql()
    for place in places:
        first = packed[place][0]
        (blob,) = next(connection.execute("SELECT packed FROM vector_segment WHERE first_id = ?", (first,)))
        connection.execute("UPDATE vector_segment SET packed = ? WHERE first_id = ?", (DAMAGES[damage](blob), first))
    connection.close()

    other, found = start_and_search(memory)
    embed(other)
    again, afterwards = start_and_search(other)
    again.close()

    assert right == found
    assert right == afterwards
    assert are_whole(other)


def test_damaged_segment_is_repacked_without_a_search(memory: Memory) -> None:
    connection = memory.sql()
    connection.execute("UPDATE vector_segment SET packed = substr(packed, 1, 40) WHERE first_id > 1")
    connection.close()
    memory.close()

    with memory.reopen() as other:
        embed(other)

        assert are_whole(other)


def test_damaged_segment_is_reported(memory: Memory) -> None:
    connection = memory.sql()
    connection.execute("UPDATE vector_segment SET packed = x'00' WHERE first_id = 1")
    connection.close()
    memory.close()

    with memory.reopen() as other:
        search_semantic(other, "boat")
        told = [check for check in other.call(Diagnose()).checks if check.name == "vectors"]

    assert [check.ok for check in told] == [False]


def test_forgetting_from_a_damaged_segment_changes_no_other_result(memory: Memory) -> None:
    gone = memory.store("a zeppelin").id
    memory.call(StoreFacts(facts=[NewFact(content=f"a lake {n}") for n in range(2 * SIZE)]))
    embed(memory)
    connection = memory.sql()
    connection.execute("UPDATE vector_segment SET packed = substr(packed, 1, 40)")
    connection.close()

    receipt = memory.call(ForgetFact(id=gone))
    other, found = start_and_search(memory)
    embed(other)
    again, afterwards = start_and_search(other)
    again.close()

    assert receipt.state == "scrubbed"
    assert found == afterwards
    assert are_whole(other)
    with again.reopen() as last:
        assert [
            content for content in contents(search_semantic(last, "zeppelin", top_k=3)) if "zeppelin" in content
        ] == []


def test_rebuilt_indexes_give_the_same_results(memory: Memory) -> None:
    right = answers(memory)

    assert memory.call(Reindex()).pending == 0
    here = answers(memory)
    embed(memory)
    other, elsewhere = start_and_search(memory)
    other.close()

    assert right == here
    assert right == elsewhere
    assert are_whole(other)


def test_rebuilt_vectors_give_the_same_results(memory: Memory) -> None:
    right = [[hit[0] for hit in found] if isinstance(found[0], tuple) else found for found in answers(memory)]
    highest = rows(memory, "SELECT max(id) FROM vector")[0][0]

    assert embed(memory, anew=True).pending == 0

    assert right == [[hit[0] for hit in found] if isinstance(found[0], tuple) else found for found in answers(memory)]
    assert highest < rows(memory, "SELECT min(id) FROM vector")[0][0], "a number is never given twice"


def test_no_commit_if_nothing_is_left_to_pack(memory: Memory) -> None:
    embed(memory, anew=True)
    memory.call(StoreFacts(facts=[NewFact(content=f"a lake {n}") for n in range(5)]))
    embed(memory)
    seq = rows(memory, "SELECT change_seq FROM file_state")

    embed(memory)
    embed(memory)

    # Each run gives notice of its embedder.
    assert rows(memory, "SELECT change_seq FROM file_state") == [(seq[0][0] + 2,)]


def test_index_far_behind_the_cleanup_is_reloaded(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    other = memory.reopen()
    answers(other)
    monkeypatch.setattr(vector_segments, "VECTOR_CHANGES_MAX", 2)
    ids = [
        fact.id
        for fact in memory.call(StoreFacts(facts=[NewFact(content=f"a zeppelin {n}") for n in range(2 * SIZE)])).facts
    ]
    embed(memory)
    assert "a zeppelin" in contents(search_semantic(other, "zeppelin"))[0]
    for fact_id in ids:
        memory.call(RetractFact(id=fact_id))
    memory.call(StoreFacts(facts=[NewFact(content=f"a lake {n}") for n in range(2 * SIZE)]))
    embed(memory)
    assert rows(memory, "SELECT count(*) FROM vector_change")[0][0] == 2

    found = answers(other)

    assert answers(memory) == found
    assert [
        content for content in contents(search_semantic(other, "zeppelin", top_k=50)) if "zeppelin" in content
    ] == []
    other.close()
