"""Processes that search and embed on one database see all acknowledged writes and can be killed safely."""

import asyncio
import os
import random
from pathlib import Path
from typing import Any

import apsw
import embedding_child
import pytest
import searching_child
from embedding_child import application

from child_process import Child
from cortex.admin.database_file import Reindex
from cortex.admin.doctor import Diagnose
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts
from sampling import examples

SEED = 20_260_301


def _rows(path: Path, sql: str) -> list[Any]:
    connection = apsw.Connection(str(path))
    try:
        return list(connection.execute(sql))
    finally:
        connection.close()


# Two processes


def _write_and_search(folder: Path, rounds: int) -> None:
    names = ("anna", "ben")
    for name in names:
        (folder / name).touch()
    children = [
        Child(searching_child.write_and_search, folder, name, other, rounds) for name, other in (names, names[::-1])
    ]

    for code, said in [child.wait() for child in children]:
        assert code == 0, said
        assert int(said) > 10 * rounds


def test_two_processes_find_all_acknowledged_facts(tmp_path: Path) -> None:
    _write_and_search(tmp_path, examples(8, 20))


@pytest.mark.soak
def test_two_processes_find_all_acknowledged_facts_in_a_long_run(tmp_path: Path) -> None:
    _write_and_search(tmp_path, 1_000)


# Being killed


def _live_and_die(path: Path, life: int, chance: random.Random) -> None:
    writes = chance.randint(1, 900) if chance.random() < 0.6 else None
    child = Child(embedding_child.embed_until_killed, path, life, str(chance.random()), writes)
    lines = chance.randint(1, 6)
    for number, _ in enumerate(child.output, start=1):
        if writes is None and number == lines:
            child.kill()
    assert child.wait() == (-9, "")


def _check(path: Path) -> None:
    """Each revision has its vectors or is pending, never half of them, nothing twice."""
    made = "SELECT revision_id FROM vector"
    pending = "SELECT revision_id FROM pending WHERE task = 1"
    assert _rows(path, f"SELECT id FROM revision WHERE id NOT IN ({made}) AND id NOT IN ({pending})") == []
    assert _rows(path, f"{made} INTERSECT {pending}") == []
    assert _rows(path, f"{made} UNION {pending} EXCEPT SELECT id FROM revision") == []
    twice = "SELECT 1 FROM vector GROUP BY revision_id, kind, part_start HAVING count(*) > 1"
    assert _rows(path, twice) == []
    assert len(_rows(path, "SELECT 1 FROM embedder")) <= 1
    ends = "SELECT max(v.part_end) FROM vector AS v JOIN revision AS r ON r.id = v.revision_id WHERE v.kind = 1 GROUP BY r.id HAVING max(v.part_end) < length(rtrim(r.content))"
    assert _rows(path, ends) == []


def _finish_pending(path: Path) -> None:
    """What was left pending is done, and everything is in order."""
    app = application(path)
    try:
        done = asyncio.run(app.call(EmbedFacts()))
        ill = [check.found for check in asyncio.run(app.call(Diagnose())).checks if not check.ok]
        before = asyncio.run(app.call(SearchFacts(query="life turn 0 0 word", mode="semantic", top_k=100)))
        asyncio.run(app.call(Reindex()))
        after = asyncio.run(app.call(SearchFacts(query="life turn 0 0 word", mode="semantic", top_k=100)))
    finally:
        app.close()
    assert done.pending == 0
    assert ill == []
    assert [(hit.fact.id, hit.score) for hit in before.hits] == [(hit.fact.id, hit.score) for hit in after.hits]
    believed = _rows(path, "SELECT count(*) FROM revision WHERE retired_at IS NULL")[0][0]
    assert min(100, believed) == len(before.hits)
    _check(path)


def _run_lives(folder: Path, seed: int, lives: int) -> None:
    print(f"seed {seed}")
    chance = random.Random(seed)
    path = folder / "memory.db"
    for life in range(lives):
        print(f"life {life}")
        _live_and_die(path, life, chance)
        if path.exists() and path.stat().st_size:
            application(path).close()  # makes whole what was begun
            _check(path)
    _finish_pending(path)


@pytest.mark.skipif(os.name == "nt", reason="needs kill -9")
def test_kill_during_embedding_leaves_no_partial_or_duplicate_vectors(tmp_path: Path) -> None:
    _run_lives(tmp_path, SEED, examples(3, 5))


@pytest.mark.soak
@pytest.mark.skipif(os.name == "nt", reason="needs kill -9")
@pytest.mark.parametrize("seed", range(1, 11))
def test_hundreds_of_kills_during_embedding_leave_no_partial_vectors(tmp_path: Path, seed: int) -> None:
    _run_lives(tmp_path, SEED + seed, 30)
