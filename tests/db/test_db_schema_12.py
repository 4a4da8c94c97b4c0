"""Files from before the index of speakers, and from before clusters, open whole."""

from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from cortex.db import migrate
from cortex.embed.stub import WordEmbedder
from cortex.requests import CastVote, SearchFacts, VerifyLedger, VerifyVotes
from embedders import Opening, embed


def list_columns(tx: apsw.Connection) -> dict[str, str]:
    rows: Any = tx.execute(
        "SELECT t.name, group_concat(c.name) FROM pragma_table_list AS t, pragma_table_info(t.name) AS c"
        " WHERE t.type IN ('table', 'shadow') AND t.name NOT LIKE 'sqlite%' AND t.name <> 'migration' GROUP BY 1"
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


@pytest.mark.parametrize("schema", [12, 13, 14])
def test_facts_dialogues_vectors_and_votes_come_through_the_migration(opening: Opening, schema: int) -> None:
    older = opening(embedder=WordEmbedder(64))
    older.store("Ann: I bought a kayak", thread="talk", seq=1)
    turn = older.store("Bob: I bought a kayak too", thread="talk", seq=2)
    older.call(CastVote(id=turn.id, vote=-1, reason="it was a canoe", agent="carol"))
    embed(older)
    question = SearchFacts(query="Which kayak has Bob bought?")
    found = [hit.fact for hit in older.call(question).hits]
    older.close()
    columns = downgrade(older.path, schema)
    before = read_tables(older.path, columns)

    memory = opening(embedder=WordEmbedder(64))

    after = read_tables(memory.path, columns)
    assert before["vector"]
    assert [] == [name for name in before if before[name] != after[name]]
    assert before == read_tables(Path(f"{memory.path}.schema-{schema}.bak"), columns)
    assert found == [hit.fact for hit in memory.call(question).hits]
    assert ["it was a canoe"] == [fact.objection.reason for fact in found if fact.objection]
    assert 0 == memory.call(VerifyLedger()).exit_code
    assert 0 == memory.call(VerifyVotes()).exit_code
