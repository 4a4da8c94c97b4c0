"""Files of schema 12 and later open intact."""

from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

import apsw
import pytest

from cortex.base.ids import shorten_id
from cortex.db import migrate
from cortex.hooks.recall_from_file import HookFiles
from cortex.memory.anchors.stored import find_citing
from cortex.memory.changes import facts
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.prompts.hook_query import HookQuery
from cortex.requests import CastVote, SearchFacts, ShowFact, VerifyLedger, VerifyVotes
from embedders import MemoryFactory, embed


def list_columns(tx: apsw.Connection) -> dict[str, str]:
    rows: Any = tx.execute(
        "SELECT t.name, group_concat(c.name) FROM pragma_table_list AS t, pragma_table_info(t.name) AS c"
        " WHERE t.type IN ('table', 'shadow') AND t.name NOT LIKE 'sqlite%'"
        " AND t.name NOT IN ('migration', 'hub_state', 'outcome_vector') GROUP BY 1"
    )
    return dict(rows)


def read_tables(path: Path, columns: dict[str, str]) -> dict[str, list[Any]]:
    with closing(apsw.Connection(str(path))) as tx:
        return {name: tx.execute(f"SELECT {listed} FROM {name}").fetchall() for name, listed in columns.items()}


def downgrade(path: Path, schema: int) -> dict[str, str]:
    """Write the file again with an earlier schema. Returns the columns of that schema's tables."""
    with closing(apsw.Connection(":memory:")) as old:
        migrate.apply(old, migrate.load_migrations()[:schema])
        columns = list_columns(old)
        for name, rows in read_tables(path, columns).items():
            marks = ", ".join("?" for _ in columns[name].split(","))
            old.executemany(f"INSERT OR REPLACE INTO {name} ({columns[name]}) VALUES ({marks})", rows)
        with closing(apsw.Connection(str(path))) as file, file.backup("main", old, "main") as copy:
            copy.step()
    return columns


@pytest.mark.parametrize("schema", [12, 13, 14, 15, 16, 17, 18])
def test_facts_dialogues_vectors_and_votes_survive_migration(memory_factory: MemoryFactory, schema: int) -> None:
    older = memory_factory(embedder=WordEmbedder(64))
    older.store("Ann: I bought a kayak", thread="talk", seq=1)
    turn = older.store("Bob: I bought a kayak too", thread="talk", seq=2)
    older.call(CastVote(id=turn.id, vote=-1, reason="it was a canoe", agent="carol"))
    embed(older)
    question = SearchFacts(query="Which kayak has Bob bought?")
    found = [hit.fact for hit in older.call(question).hits]
    older.close()
    columns = downgrade(older.path, schema)
    before = read_tables(older.path, columns)

    memory = memory_factory(embedder=WordEmbedder(64))

    after = read_tables(memory.path, columns)
    assert before["vector"]
    assert [name for name in before if before[name] != after[name]] == []
    assert read_tables(Path(f"{memory.path}.schema-{schema}.bak"), columns) == before
    assert found == [hit.fact for hit in memory.call(question).hits]
    assert [fact.objection.reason for fact in found if fact.objection] == ["it was a canoe"]
    assert memory.call(VerifyLedger()).exit_code == 0
    assert memory.call(VerifyVotes()).exit_code == 0


@pytest.mark.parametrize("schema", [15, 16])
def test_duplicates_and_short_ids_are_found_after_the_migration(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch, schema: int
) -> None:
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 2)
    older = memory_factory()
    stored = [older.store(f"Box {number}") for number in range(3)]
    older.close()
    downgrade(older.path, schema)

    memory = memory_factory()

    for fact in stored:
        assert fact.id == memory.store(fact.content).id == memory.call(ShowFact(id=shorten_id(fact.id))).id


@pytest.mark.parametrize("schema", [15, 16])
def test_a_hook_follows_a_replacement_in_a_file_that_is_not_migrated(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch, schema: int
) -> None:
    monkeypatch.setattr(facts, "SETTLED_TOGETHER", 1)
    older = memory_factory()
    old = older.store("The quokka queue retries failed jobs three times")
    older.clock.advance(minutes=1)
    new = older.store("Workers never give up", replaces=[old.id])
    older.close()
    downgrade(older.path, schema)

    for prompt in (None, "How often does the quokka queue retry failed jobs?"):
        with closing(HookFiles(older.app.context.settings)) as files:
            found = files.select_facts(HookQuery(project="work", prompt=prompt))
        assert [fact.id for fact in found.facts] == [new.id]
    with closing(apsw.Connection(str(older.path))) as tx:
        assert schema == migrate.read_version(tx)


def test_anchored_facts_are_found_without_reading_the_others(memory_factory: MemoryFactory) -> None:
    memory = memory_factory()
    memory.call(StoreFacts(facts=[NewFact(content=f"Box {number}") for number in range(500)]))
    steps = count()

    with closing(memory.sql()) as tx:
        tx.execute("SELECT 1 FROM project").fetchall()  # loads the schema
        tx.set_progress_handler(lambda: next(steps) < 0, 1)
        assert (
            list(
                find_citing(
                    tx, Filters(reader=SYSTEM_READER, projects=("work",)), TimeView(memory.clock()), ["node.js"]
                )
            )
            == []
        )

    assert next(steps) < 500
