"""With `wait=False`, text is unreadable at once, and one later sweep removes it from the files."""

import sys
import threading
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from test_user_erasure import MARK, find_files

import cortex
import forked
from cortex.client.api import SyncCortex
from cortex.db import backup, separators
from cortex.memory.background import index_merge
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index import vector_index
from cortex.memory.ops.erasure import scrub, sweeper
from cortex.memory.ops.erasure.requests import ForgetFacts
from nodes import Node

ERASE_LATER = ForgetFacts(whole_project=True, yes=True, wait=False)
CRASHING_SWEEP = """
import os, sys, cortex
from cortex.db.unused_space import SpaceClearer
SpaceClearer._clear_pages = lambda *_: os._exit(9)
with cortex.open(sys.argv[1] + "/memory.db", home=sys.argv[1], embedder_kind="none") as memory:
    memory.for_user("ana").erase()
"""


@pytest.fixture
def pending_memory(local: SyncCortex, tmp_path: Path) -> SyncCortex:
    """A memory whose erased user has left traces in the log, in the index's separators and in unused space."""
    for user, word in (("ana", MARK), ("bob", "staying")):
        local.for_user(user).add([" ".join(f"{number // 10}{word}{number % 10}" for number in range(2_500)), "ok"])
    local.reindex()
    with closing(apsw.Connection(str(tmp_path / "memory.db"))) as other:
        other.set_busy_timeout(30_000)
        before = other.execute("SELECT term, segid, pgno FROM revision_fts_idx").fetchall()
        result = local.for_user("ana").call(ERASE_LATER)
        assert (result.state, result.unscrubbed) == ("erased", 2)
        # Older versions of SQLite leave the separators unchanged.
        other.executemany("UPDATE revision_fts_idx SET term = ? WHERE segid = ? AND pgno = ?", before)
        other.execute("INSERT INTO hub_unvouched VALUES (?); DELETE FROM hub_unvouched", (f"moved row {MARK}",))
        assert any(MARK.encode() in stale.prefix for stale in separators.list_stale(other))
    return local


def test_one_sweep_finishes_all_pending_erasures(pending_memory: SyncCortex, tmp_path: Path) -> None:
    assert pending_memory.forget(pending_memory.store(f"note {MARK}").id, wait=False).unscrubbed == 1
    assert pending_memory.search(f"{MARK} 7{MARK}7", all_projects=True) == []
    assert pending_memory.for_user("ana").export(history=True) == []
    assert pending_memory.for_user("ana").call(ERASE_LATER).unscrubbed == 2
    assert pending_memory.for_user("nobody").call(ERASE_LATER).unscrubbed == 0
    assert pending_memory.status().unscrubbed == 3

    assert pending_memory.for_user("ana").erase().state == "scrubbed"

    assert pending_memory.status().unscrubbed == 0
    assert find_files(tmp_path) == []
    assert pending_memory.for_user("bob").search("7staying7")


def test_a_backup_before_the_sweep_has_no_traces(pending_memory: SyncCortex, tmp_path: Path) -> None:
    pending_memory.backup(str(tmp_path / "plain.db"))
    with (
        closing(apsw.Connection(str(tmp_path / "memory.db"))) as source,
        backup.open_unnamed_copy(source, tmp_path) as copy,
    ):
        (tmp_path / "to-encrypt.db").write_bytes(copy.read())

    for name in ("plain.db", "to-encrypt.db"):
        assert MARK.encode() not in (tmp_path / name).read_bytes()
        with closing(apsw.Connection(str(tmp_path / name))) as copied:
            backup.check_integrity(copied, name)
            assert copied.execute("SELECT count(*) FROM revision_fts('7staying7')").get == 1


def test_the_next_process_sweeps_after_a_crash(
    pending_memory: SyncCortex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert forked.call([sys.executable, "-c", CRASHING_SWEEP, tmp_path]) == 9
    assert pending_memory.status().unscrubbed == 2
    swept = threading.Event()
    sweep = scrub.sweep_unless_running

    async def sweep_and_tell(ctx: object) -> None:
        await sweep(ctx)
        swept.set()

    monkeypatch.setattr(scrub, "sweep_unless_running", sweep_and_tell)
    monkeypatch.setattr(sweeper, "SWEEP_AFTER_SECONDS", 1)
    with cortex.open(tmp_path / "memory.db", home=tmp_path, embedder_kind="none") as memory:
        assert swept.wait(60)
        assert memory.status().unscrubbed == 0
        assert find_files(tmp_path) == []


def test_a_fact_erased_during_a_sweep_stays_pending(local: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = local.store("one"), local.store("two")

    def erase_second(_settings: object) -> None:
        with cortex.open(path, embedder_kind="none") as other:
            other.forget(second.id, wait=False)

    path = local.status().path
    monkeypatch.setattr(scrub, "_stop_resident", erase_second)

    assert local.forget(first.id).state == "scrubbed"
    assert local.status().unscrubbed == 1


def test_a_large_index_is_merged_in_the_background(
    pending_memory: SyncCortex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for user in "cde":
        pending_memory.for_user(user).add(["a boat", "a lake"])
    merged = threading.Event()
    merge = index_merge.merge_if_due

    async def merge_and_tell(database: object) -> None:
        await merge(database)
        merged.set()

    monkeypatch.setattr(index_merge, "merge_if_due", merge_and_tell)
    for name in ("MERGE_FROM_ROWS", "UNMERGED_PAGES_MIN", "MERGE_STEP_PAGES"):
        monkeypatch.setattr(index_merge, name, 1)
    monkeypatch.setattr(index_merge, "MERGE_PAUSE_SECONDS", 0)
    with cortex.open(tmp_path / "memory.db", home=tmp_path, embedder_kind="none") as memory:
        assert merged.wait(60)
        assert memory.for_user("bob").search("7staying7")
    with closing(apsw.Connection(str(tmp_path / "memory.db"))) as tx:
        assert tx.execute("SELECT count(DISTINCT segid) FROM window_fts_idx").get == 1


def test_a_server_leaves_the_sweep_for_later(own_node: Node) -> None:
    with cortex.open(own_node.url, key=own_node.key) as memory:
        first, second = (memory.store(f"{MARK} {word}") for word in ("tea", "boat"))
        assert memory.search(MARK)

        assert memory.forget(first.id, wait=False).unscrubbed == 1
        assert memory.forget_many(ids=[second.id], yes=True, wait=False).unscrubbed == 1
        assert memory.search(MARK) == []
        memory.doctor()
        assert memory.status().unscrubbed == 0
        assert find_files(own_node.db.parent) == []


def test_a_users_calls_do_not_load_all_vectors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with cortex.open(tmp_path / "memory.db", embedder=WordEmbedder(64)) as memory:
        for user in ("bob", "ana"):
            view = memory.for_user(user)
            facts = view.add([f"boat {number % 7} on lake {number}" for number in range(120)]).facts
        view.retract(facts[3].id)
        view.call(ForgetFacts(ids=[fact.id for fact in facts[20:30]], yes=True, wait=False))
        memory.embed()
        expected = [(hit.fact.id, hit.score) for hit in view.search("boat 3 lake 25")]
        memory.reindex()
        assert memory.status().pending == 0  # the erasure left the neighbours with the right windows

    loads = []
    monkeypatch.setattr(vector_index, "OWN_INDEX_ONE_IN", 1)
    monkeypatch.setattr(vector_index.VectorIndex, "_load", loads.append)
    with cortex.open(tmp_path / "memory.db", embedder=WordEmbedder(64)) as memory:
        assert [(hit.fact.id, hit.score) for hit in memory.for_user("ana").search("boat 3 lake 25")] == expected
        memory.for_user("ana").call(ERASE_LATER)
    assert loads == []
