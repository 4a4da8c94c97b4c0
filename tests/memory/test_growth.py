"""A batch writes about as many pages into a large memory as into a small one, and still finds every duplicate."""

import struct
from collections import Counter
from contextlib import closing

import pytest

from cortex import backup as maintenance
from cortex.base.ids import shorten_id
from cortex.base.progress import ignore_progress
from cortex.memory.changes import facts
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import NewFact
from cortex.requests import ForgetFact, Reindex, RenameProject, ShowFact, StoreFacts, VerifyLedger
from memory_harness import Memory

_LOG_HEADER_BYTES = 32
_FRAME_BYTES = 24 + 4_096


def store_batch(memory: Memory, first: int, count: int) -> None:
    memory.call(StoreFacts(facts=[NewFact(content=f"Box {number}") for number in range(first, first + count)]))


def count_written_pages(memory: Memory, first: int, count: int) -> Counter[str]:
    """Store a batch, and count the pages of each table and index that it adds to the write-ahead log."""
    with closing(memory.sql()) as tx:
        tx.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        store_batch(memory, first, count)
        log = memory.path.with_name(f"{memory.path.name}-wal").read_bytes()
        owners = dict(tx.execute("SELECT pageno, name FROM dbstat"))
    frames = range(_LOG_HEADER_BYTES, len(log), _FRAME_BYTES)
    return Counter(owners.get(struct.unpack_from(">I", log, at)[0]) for at in frames)


def test_a_batch_writes_few_pages_of_the_unordered_indexes(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 200)
    monkeypatch.setattr(facts, "TAIL_GROUP_ROWS", 200)
    memory.hold_background()
    for first in range(0, 6_000, 1_000):
        store_batch(memory, first, 1_000)

    plain = count_written_pages(memory, 6_000, 100)
    merging = count_written_pages(memory, 6_100, 100)

    # The two indexes have about 30 and 130 pages.
    assert plain["revision_fingerprint"] <= 8
    assert plain["fact_tail"] == 0
    assert 0 < merging["fact_tail"] <= 16


def list_recent(memory: Memory) -> list[int]:
    with closing(memory.sql()) as tx:
        return [flag for (flag,) in tx.execute("SELECT is_recent FROM revision ORDER BY id")]


@pytest.fixture
def split(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> list[StoredFact]:
    """Six facts in the project `work`: four have moved, in two groups of tails, and the last two are recent."""
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 2)
    monkeypatch.setattr(facts, "TAIL_GROUP_ROWS", 2)
    stored = [memory.store(f"Box {number}") for number in range(4)]
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 1_000)
    stored += [memory.store(f"Box {number}") for number in range(4, 6)]
    assert list_recent(memory) == [0, 0, 0, 0, 1, 1]
    return stored


def assert_duplicates(memory: Memory, stored: list[StoredFact], project: str = "work") -> None:
    """One by one and in a large batch, each text is a duplicate of its fact, which its short id finds too."""
    ids = [fact.id for fact in stored]
    again = [NewFact(content=fact.content, project=project) for fact in stored]
    assert ids == [memory.store(fact.content, project=project).id for fact in stored]
    assert ids * 6 == [fact.id for fact in memory.call(StoreFacts(facts=again * 6)).facts]
    assert ids == [memory.call(ShowFact(id=shorten_id(fact_id))).id for fact_id in ids]
    assert memory.call(VerifyLedger(text=True)).ok


def test_another_connection_finds_duplicates_in_both_parts(memory: Memory, split: list[StoredFact]) -> None:
    with memory.reopen() as other:
        assert_duplicates(other, split)


def test_duplicates_are_found_after_a_reindex_and_a_join(memory: Memory, split: list[StoredFact]) -> None:
    memory.store("Already here", project="home")

    memory.call(Reindex())
    memory.call(RenameProject(old="work", new="home", join=True))

    assert_duplicates(memory, split, "home")


def test_duplicates_are_found_after_a_restore(memory: Memory, split: list[StoredFact]) -> None:
    copy = memory.path.with_name("copy.db")
    with closing(memory.sql()) as tx:
        tx.execute("VACUUM INTO ?", (str(copy),))
    later = memory.store("After the backup")

    maintenance.restore(memory.app.context.settings, copy, ignore_progress)

    with memory.reopen() as restored:
        assert_duplicates(restored, split)
        assert not restored.store(later.content).duplicate


def test_no_value_of_a_grouping_column_hides_a_fact(memory: Memory, split: list[StoredFact]) -> None:
    with closing(memory.sql()) as tx:
        tx.execute("UPDATE revision SET is_recent = id - 3; UPDATE fact SET tail_group = random()")

    assert_duplicates(memory, split)


@pytest.mark.parametrize("which", [0, 5], ids=["moved", "recent"])
def test_forgetting_leaves_no_fingerprint_in_the_files(memory: Memory, split: list[StoredFact], which: int) -> None:
    fact = split[which]
    fingerprint = facts.compute_duplicate_key(1, fact.type, None, None, None, fact.content).to_bytes(8, signed=True)

    def is_in_files() -> bool:
        return any(fingerprint in path.read_bytes() for path in memory.path.parent.glob("*.db*") if path.is_file())

    assert is_in_files()
    memory.call(ForgetFact(id=fact.id))

    assert not is_in_files()
    assert not memory.store(fact.content).duplicate


def test_a_lookup_by_tail_seeks_in_each_group(memory: Memory) -> None:
    with closing(memory.sql()) as tx:
        plan = tx.execute("EXPLAIN QUERY PLAN SELECT id FROM fact_by_tail WHERE tail >= 'a' AND tail < 'b'")
        steps = [step for *_, step in plan]

    assert any("fact_tail (tail_group=? AND tail>? AND tail<?)" in step for step in steps)
    assert [step for step in steps if step.startswith("SCAN f")] == []
