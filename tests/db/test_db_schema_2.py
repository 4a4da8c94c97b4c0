"""A database from before semantic search opens, and all derived data is built or pending."""

from pathlib import Path
from typing import Any

import apsw
import pytest

from cortex.admin.database_file import Reindex
from cortex.admin.doctor import Diagnose
from cortex.db import migrate
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.trust.ops.ledger.ledger import VerifyLedger
from embedders import MemoryFactory, contents, embed, search_semantic
from memory_harness import Memory

_COPIED = (
    "SELECT name FROM source.sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite%' AND name NOT LIKE '%fts%'"
)
DERIVED = ("turn_window", "pending", "likeness", "entity", "mention", "vector")


def as_schema_2(memory: Memory) -> None:
    """Turn the file of a memory into what an earlier version would have made of the same facts."""
    memory.close()
    path = memory.path
    older = path.with_name("older.db")
    older.touch(0o600)
    connection = apsw.Connection(str(older))
    connection.execute("PRAGMA secure_delete = ON").fetchall()
    connection.execute("BEGIN")
    migrate.apply(connection, migrate.load_migrations()[:2])
    connection.execute("COMMIT")
    connection.execute("ATTACH ? AS source", (str(path),))
    for (name,) in connection.execute(
        "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND name NOT LIKE 'sqlite%' AND name NOT LIKE '%fts%' AND name <> 'migration'"
    ).fetchall():
        connection.execute(f"DELETE FROM main.{name}")
        columns = ", ".join(row[0] for row in connection.execute("SELECT name FROM pragma_table_info(?)", (name,)))
        connection.execute(f"INSERT INTO main.{name} SELECT {columns} FROM source.{name}")
    connection.execute("INSERT INTO revision_fts (revision_fts) VALUES ('rebuild')")
    connection.execute("DETACH source")
    connection.execute("PRAGMA journal_mode = WAL").fetchall()
    connection.close()
    path.unlink()
    older.rename(path)


def rows(memory: Memory, sql: str) -> list[Any]:
    connection = memory.sql()
    try:
        return list(connection.execute(sql))
    finally:
        connection.close()


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """A memory whose file was made by the earlier version, opened by this one."""
    older = memory_factory("older version.db")
    older.call(
        StoreFacts(
            facts=[NewFact(content=f"turn {n} of the talk about boats", thread="talk", seq=n % 5) for n in range(7)]
        )
    )
    ids = [
        fact.id
        for fact in older.call(
            StoreFacts(facts=[NewFact(content=f"the zeppelin number {n}", tags=["air"]) for n in range(5)])
        ).facts
    ]
    older.store("alone in its thread", thread="other", seq=1)
    older.store("a long turn " * 800, thread="long", seq=1)
    older.store("after a long turn", thread="long", seq=2)
    older.store("turn of another project", thread="talk", seq=2, project="home")
    older.store("今日は雨です", thread="talk", seq=7)
    older.call(ReviseFact(id=ids[0], content="the boat number 0"))
    older.call(RetractFact(id=ids[1]))
    older.call(ForgetFact(id=ids[2]))
    as_schema_2(older)
    return memory_factory("older version.db", embedder=WordEmbedder(64))


def test_windows_and_pending_rows_match_newly_stored_facts(memory_factory: MemoryFactory, memory: Memory) -> None:
    windows = set(rows(memory, "SELECT * FROM turn_window"))
    made = set(rows(memory, "SELECT 1, id FROM revision"))

    assert embed(memory).pending == 0
    memory.call(Reindex())

    assert set(rows(memory, "SELECT * FROM turn_window")) == windows
    assert len(windows) == 9
    assert made == set(rows(memory, "SELECT DISTINCT kind, revision_id FROM vector"))
    assert rows(memory, "SELECT 1 FROM pending") == []


def test_search_finds_migrated_facts(memory: Memory) -> None:
    by_words = memory.call(SearchFacts(query="zeppelin", mode="text"))
    first = memory.call(SearchFacts(query="the boat number 0"))
    embed(memory)

    assert set(contents(by_words)) == {"the zeppelin number 3", "the zeppelin number 4"}
    assert "the boat number 0" == contents(first)[0] == contents(search_semantic(memory, "the boat number 0"))[0]
    assert "今日は雨です" in contents(memory.call(SearchFacts(query="今日", mode="text")))
    hit = next(
        hit
        for hit in memory.call(SearchFacts(query="talk boats turn 3", explain=True)).hits
        if "turn 3" in hit.fact.content
    )
    assert [one.list for one in hit.explain] == ["text", "text-window", "vector", "vector-window"]


def test_migrated_near_duplicates_are_flagged(memory: Memory) -> None:
    embed(memory)

    again = memory.store("the zeppelin number 3 .", tags=["air"])

    assert [
        fact_id for (fact_id,) in rows(memory, "SELECT fact_id FROM revision WHERE content = 'the zeppelin number 3'")
    ] == memory.call(ShowFact(id=again.id)).similar_to


def test_migrated_database_is_consistent_and_verifies(memory: Memory) -> None:
    assert [check.found for check in memory.call(Diagnose()).checks if not check.ok] == []
    assert memory.call(VerifyLedger()).ok
    (kept,) = memory.path.parent.glob("*.bak")
    assert kept.name.endswith("schema-2.bak")


def test_migrated_fact_can_be_forgotten_without_a_trace(memory: Memory) -> None:
    (fact_id,) = rows(memory, "SELECT fact_id FROM revision WHERE content = 'the zeppelin number 4'")[0]

    receipt = memory.call(ForgetFact(id=fact_id))

    raw = b"".join(Path(f"{memory.path}{ending}").read_bytes() for ending in ("", "-wal"))
    assert receipt.state == "erased"
    assert receipt.residue == 0
    assert b"zeppelin number 4" not in raw
    assert ".schema-" in receipt.note
