"""`cluster check` and `cluster rejoin` on devices of a real hub."""

import shutil
from contextlib import closing
from pathlib import Path

import apsw
import pytest

import cortex
from cortex import requests as r
from cortex.errors import Unavailable
from cortex.memory.ops.facts.write import NewFact
from memory_harness import Memory
from nodes import run_server


@pytest.mark.parametrize("asked", [r.CheckCluster(), r.RejoinCluster()])
def test_a_single_node_has_nothing_to_compare_with(memory: Memory, asked: r.CheckCluster) -> None:
    with pytest.raises(Unavailable, match="no peers"):
        memory.call(asked)


def test_check_finds_forks_and_wrong_rows_and_a_copy_can_rejoin(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # No wait runs out because the machine is slow.
    monkeypatch.setattr("cortex.sync.ops.hub.hub.PROBE_SECONDS", 120)
    for name in ("CONNECT_SECONDS", "SILENCE_SECONDS"):
        monkeypatch.setattr(f"cortex.sync.rounds.peer.{name}", 120)
    original = tmp_path / "original" / "memory.db"
    copied = tmp_path / "copy" / "memory.db"
    options = {"home": tmp_path / "home", "project": "work", "embedder_kind": "none"}
    with cortex.open(original, **options) as memory:
        memory.call(r.StoreFacts(facts=[NewFact(content=f"shared {number}") for number in range(300)]))
    shutil.copytree(original.parent, copied.parent)
    with run_server(tmp_path) as hub, cortex.open(copied, **options) as copy:
        with cortex.open(original, **options) as memory:
            memory.store("only the original")
            memory.call(r.SetHub(url=hub.url, key=hub.key))
            assert memory.check_cluster().ok
        fact_id = copy.store("only the copy").id
        assert copy.verify().ok
        copy.call(r.SetHub(url=hub.url, key=hub.key))
        report = copy.check_cluster()
        assert report.exit_code == 1
        assert report.peers[0].state == "forked"

        [log] = copy.rejoin_cluster().logs

        assert log.common == 301
        assert log.stored_again == 1
        assert copy.check_cluster().ok
        assert copy.call(r.ReadStatus()).facts == 302
        assert copy.verify().findings == []
        with closing(apsw.Connection(str(copied))) as tx:
            tx.set_busy_timeout(30_000)
            tx.execute("UPDATE revision SET retired_at = recorded_at WHERE fact_id = ?", (fact_id,))
        [peer] = copy.check_cluster().peers
        assert peer.state == "different"
        assert peer.facts == [fact_id]
