"""Facts and entities in the embedded SurrealDB."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.deploy.mirrors import SIMILAR_FACTS, Mirror
from tests.memory.ops.cache_workload import PROJECTS, CacheWorkload
from tests.sync.replication import replicas

from cortex.backup.mirror import commands
from cortex.backup.restore_database import restore
from cortex.base.progress import ignore_progress
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.embed.stub import WordEmbedder
from cortex.requests import CastVote, ForgetFact, RetractFact, ReviseFact, ShowFact
from embedders import MemoryFactory, contents, cosine, embed, search_semantic
from memory_harness import Clock, Memory
from sampling import mark_cases
from suites import needs_package

pytestmark = needs_package("surrealdb")


@pytest.fixture
def mirror(tmp_path: Path) -> Mirror:
    return Mirror(tmp_path / "memory.db")


def test_facts_arrive_with_entities_and_relations(memory: Memory, mirror: Mirror) -> None:
    memory.store(
        "Alice leads Apollo", meta={"relations": [{"subject": "Alice", "predicate": "leads", "object": "Apollo"}]}
    )
    before = mirror.run("status")

    mirror.run("sync")

    assert before["up_to_date"] is False
    assert before["lag"]["facts"] == 1
    assert sorted(mirror.query("SELECT VALUE ->mentions->entity.name FROM fact")[0]) == ["Alice", "Apollo"]
    assert mirror.query("entity:['work', 'alice']->(relates_to WHERE predicate = 'leads')->entity.name") == ["Apollo"]
    assert mirror.run("sync") == {"written": 0, "deleted": 0, "notes": []}


def test_revisions_ends_votes_and_retractions_arrive(memory: Memory, mirror: Mirror) -> None:
    revised, ended, voted, retracted, _ = (memory.store(text).id for text in ("old", "ended", "voted", "wrong", "same"))
    memory.store("port 1", key="port")
    mirror.run("sync")
    now = memory.clock.advance(hours=1)
    memory.call(ReviseFact(id=revised, content="new"))
    memory.call(ReviseFact(id=ended, valid_until=now))
    for agent in ("ann", "ben", "cleo"):
        memory.call(CastVote(id=voted, vote=-1), actor=agent)
    memory.call(RetractFact(id=retracted))
    memory.store("port 2", key="port")

    lag = mirror.run("status")["lag"]
    synced = mirror.run("sync")

    assert lag["facts"] == 6
    assert synced["written"] == 5
    assert synced["deleted"] == 1
    assert mirror.list_contents() == ["ended", "new", "port 1", "port 2", "same", "voted"]
    assert set(mirror.query("SELECT VALUE content FROM fact WHERE ends_at = <datetime>$t", t=now)) == {
        "ended",
        "port 1",
    }
    shown = memory.call(ShowFact(id=voted))
    assert mirror.query(
        "SELECT VALUE [verdict, consensus_score, votes_against] FROM type::record('fact', $id)", id=voted
    ) == [[shown.verdict, shown.consensus_score, 3]]


def test_late_vectors_give_the_similarity_of_cortex(
    memory_factory: MemoryFactory, mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    embedder = WordEmbedder(64)
    question = "red boat harbour"
    monkeypatch.setattr(commands, "EmbedderHandle", lambda settings: EmbedderHandle(settings, embedder))
    with memory_factory(embedder_kind="none") as memory:
        memory.clock.set("2020-01-01T00:00:00Z")
        for text in ("red car", "red boat in the harbour", "red boat engine invoice"):
            memory.store(text)
        memory.store(question, valid_from="2019-01-01T00:00:00Z", valid_until="2019-02-01T00:00:00Z")
    mirror.run("sync")
    embed(memory := memory_factory(embedder=embedder))

    mirror.run("sync")

    rows = mirror.run("query", SIMILAR_FACTS, "--embed", f"question={question}")
    assert len(rows) == 3
    assert contents(search_semantic(memory, question)) == [row["content"] for row in rows]
    for row in rows:
        assert pytest.approx(cosine(embedder, question, row["content"]), abs=0.01) == row["similarity"]


def test_a_long_fact_has_a_vector_for_each_passage(memory_factory: MemoryFactory, mirror: Mirror) -> None:
    memory = memory_factory(embedder=WordEmbedder(64))
    text = " ".join(f"This is sentence {n}." for n in range(200))
    memory.store(text)
    embed(memory)

    mirror.run("sync")

    [[first, *_, last]] = mirror.query("SELECT VALUE passages FROM fact")
    assert first["start"] == 0
    assert last["end"] == len(text)
    assert len(last["embedding"]) == 64


def test_changes_from_another_node_arrive(tmp_path: Path, memory: Memory, mirror: Mirror) -> None:
    clock = replicas.Clock()
    here, there = (replicas.Replica(name, clock, tmp_path) for name in ("here", "there"))
    memory.close()
    here.tx = memory.sql()
    revised = there.store("first")
    forgotten = there.store("private")
    here.pull(there)
    mirror.run("sync")
    assert mirror.list_contents() == ["first", "private"]
    there.revise(revised, "second")
    there.forget(forgotten)
    here.pull(there)
    here.tx.close()

    mirror.run("sync")

    assert mirror.list_contents() == ["second"]


def test_forgotten_text_leaves_tables_on_sync_and_files_on_rebuild(memory: Memory, mirror: Mirror) -> None:
    def find_traces() -> set[str]:
        files = filter(Path.is_file, mirror.folder.rglob("*"))
        return {file.suffix for file in files if b"zanzibar" in file.read_bytes().lower()}

    fact = memory.store("We bank with ZanzibarTrust in PostgreSQL")
    memory.store("Billing uses PostgreSQL")
    mirror.run("sync")
    memory.call(ForgetFact(id=fact.id))

    mirror.run("sync")

    assert "zanzibar" not in str(mirror.dump()).lower()
    assert ".sst" in find_traces()
    mirror.assert_equals_rebuilt()
    assert set() == find_traces()


def test_values_that_surrealdb_cannot_hold_do_not_stop_it(memory: Memory, mirror: Mirror) -> None:
    nested: object = "fact:one"
    for _ in range(30):
        nested = {"in": nested}
    memory.store("a\0b", meta={"id": "x:y", "large": 2**63, "deep": nested}, valid_until="9999-01-01T00:00:00Z")

    mirror.run("sync")

    assert mirror.query("SELECT VALUE [content, meta.large, type::is_string(meta.id)] FROM fact") == [
        ["a\ufffdb", str(2**63), True]
    ]


@pytest.mark.parametrize("by_hand", [False, True])
def test_a_restored_memory_is_noticed(
    memory_factory: MemoryFactory, mirror: Mirror, tmp_path: Path, by_hand: bool
) -> None:
    with memory_factory() as memory:
        memory.store("kept")
    backup = Path(shutil.copy(memory.path, tmp_path / "backup.db"))
    with memory_factory() as memory:
        memory.store("lost")
    mirror.run("sync")
    if by_hand:
        shutil.copy(backup, memory.path)
    else:
        restore(memory.app.context.settings, backup, ignore_progress)
    memory_factory().store("later")

    notes = mirror.run("sync")["notes"]

    assert "restored" in notes[0]
    assert mirror.list_contents() == ["kept", "later"]


def test_a_different_memory_needs_a_rebuild(memory_factory: MemoryFactory, mirror: Mirror) -> None:
    with memory_factory() as memory:
        memory.store("first")
    mirror.run("sync")
    memory.path.write_bytes(b"")
    memory_factory().store("second")

    assert "different database" in mirror.fail("sync")["message"]
    assert mirror.list_contents() == ["first"]
    mirror.run("rebuild")
    assert mirror.list_contents() == ["second"]


@pytest.mark.parametrize("damage", ["deleted files", "fact", "mentions", "cortex_mirror"])
def test_a_mirror_that_lost_data_is_filled_again(memory: Memory, mirror: Mirror, damage: str) -> None:
    memory.store("one")
    mirror.run("sync")
    if damage == "deleted files":
        shutil.rmtree(mirror.folder / "surrealkv")
    else:
        mirror.query(f"REMOVE TABLE {damage}")

    assert "being rebuilt" in mirror.run("sync")["notes"][0]
    assert mirror.list_contents() == ["one"]


@pytest.mark.parametrize("place", ["", "USE DB other;", "USE NS other DB other;"])
def test_a_rebuild_keeps_other_tables(memory: Memory, mirror: Mirror, place: str) -> None:
    mirror.run("sync")
    mirror.query(f"{place} CREATE customer:1")

    assert "also holds other data" in mirror.run("rebuild")["notes"][0]
    assert mirror.query(f"{place} SELECT VALUE id FROM customer") == ["customer:1"]


def test_a_foreign_table_with_one_of_our_names_is_refused(memory: Memory, mirror: Mirror) -> None:
    mirror.run("sync")
    mirror.query("REMOVE TABLE entity; CREATE entity:mine")

    assert "conflict" == mirror.fail("sync")["kind"] == mirror.fail("rebuild")["kind"]
    assert mirror.query("SELECT VALUE id FROM entity") == ["entity:mine"]


def test_mistakes_are_explained(memory: Memory, mirror: Mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "CORTEX_SURREAL_URL" in Mirror(memory.path, surreal_url="").fail("sync")["hint"]
    assert mirror.fail("query", "RETURN 1")["kind"] == "not_found"
    mirror.run("sync")
    for words in (["SELECT FROM"], ["THROW 'no'; RETURN 1"], ["/a/"], ["RETURN 1", "--param", "x"], ["\udcff"]):
        assert mirror.fail("query", *words)["kind"] == "invalid"
    for module in ("surrealdb", "surrealdb_embedded"):
        with monkeypatch.context() as missing:
            missing.setitem(sys.modules, module, None)
            assert "[surreal]" in mirror.fail("sync")["hint"]


def test_results_are_plain_json(memory: Memory, mirror: Mirror) -> None:
    mirror.run("sync")

    result = mirror.query("[NULL, NONE, d'2026-01-01T01:02:03.123456789Z', <set>[1], fact:one]")

    assert result == [None, None, "2026-01-01T01:02:03.123456Z", [1], "fact:one"]


def test_nothing_is_imported_while_the_mirror_is_off(tmp_path: Path) -> None:
    script = (
        "import sys, cortex.cli.node; from cortex.cli.main import main; main(['--help']); main(['store', 'x', '--db', 'm.db'])\n"
        "sys.exit(any(name.startswith(('surrealdb', 'cortex.backup.mirror')) for name in sys.modules))"
    )

    assert subprocess.run([sys.executable, "-c", script], cwd=tmp_path, check=False).returncode == 0


class NamingLife(CacheWorkload):
    def text(self) -> str:
        first, second = self.random.sample(["PostgreSQL", "Redis", "REDIS", "PayService", "Ann Miller"], 2)
        return f"{first} uses {second} for the {super().text()}"


@pytest.mark.parametrize(("seed",), mark_cases([(seed,) for seed in range(10)], lambda seed: seed < 1))  # noqa: PT006
def test_following_facts_equals_rebuilding(
    memory_factory: MemoryFactory, clock: Clock, mirror: Mirror, seed: int
) -> None:
    life = NamingLife(memory_factory, clock, seed, PROJECTS)

    for _ in range(2):
        for _ in range(25):
            life.run_step()
            if life.random.random() < 0.3:
                mirror.run("sync")
        life.embed()
        mirror.assert_equals_rebuilt()
