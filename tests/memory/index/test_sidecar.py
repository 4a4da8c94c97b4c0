"""The sidecar vector graph does not change results, and is used only if it is unmodified."""

import math
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import settings
from test_vectors import SearchMachine

from cortex import backup as maintenance
from cortex.admin.database_file import Backup, Reindex
from cortex.admin.doctor import Check, Diagnose
from cortex.base import limits
from cortex.base.progress import ignore_progress
from cortex.db.connect import Tx
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index import hnsw, vector_index
from cortex.memory.index.vector_index import VectorIndex
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, StoreFacts
from embedders import contents, embed, search_semantic
from memory_harness import Clock, Memory
from sampling import examples
from suites import needs_package

pytestmark = needs_package("usearch")

WORDS = ("red", "green", "blue", "boat", "car", "river", "tree", "house")
FROM = 200

MemoryFactory = Callable[..., Memory]

posix = pytest.mark.skipif(os.name != "posix", reason="needs POSIX files")


class SearchingByGraph(SearchMachine):
    """Facts come, change and go beside a graph that names few candidates; what a search finds is right all the same."""

    bounds = {
        "base.limits.LIST_DEPTH": 2,
        "memory.index.vector_index.CANDIDATES_MIN": 3,
        "memory.index.vector_index.EXACT_MAX": 2,
        "memory.index.vector_store.SEGMENT_VECTORS": 4,
        "memory.index.vector_index.SIDECAR_CANDIDATES_MIN": 3,
    }

    def __init__(self) -> None:
        super().__init__()
        path = self.memory.path
        home = self.memory.home
        self.memory.close()
        self.memory = Memory(path, home, self.clock, embedder=self.embedder, vectors_sidecar_from=4)


TestSearchingByGraph = SearchingByGraph.TestCase
TestSearchingByGraph.settings = settings(max_examples=examples(5, 15), stateful_step_count=25)


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """An open memory that makes a graph from FROM vectors on, when it embeds."""
    return open_paused_memory(memory_factory(embedder=WordEmbedder(64), vectors_sidecar_from=FROM))


def open_paused_memory(memory: Memory) -> Memory:
    """A memory whose thread makes no graph, so that a test knows when one is made."""
    memory.app.context.semantic_index._graph_builder._paused_until = math.inf
    return memory


@pytest.fixture
def shared_folder() -> Iterator[Path]:
    """A folder that another user can reach: those of pytest are closed to others."""
    folder = Path(tempfile.mkdtemp(prefix="cortex-test-"))
    folder.chmod(0o755)
    yield folder
    folder.chmod(0o755)
    shutil.rmtree(folder)


def fill(memory: Memory, count: int, start: int = 0, **fields: object) -> list[str]:
    """Store facts of which many are near each other. Returns their ids."""
    given = [f"{WORDS[n % 8]} {WORDS[n % 7]} {WORDS[n % 5]} number{n}" for n in range(start, start + count)]
    facts = [NewFact(content=content, **fields) for content in given]  # type: ignore[arg-type]
    return [fact.id for fact in memory.call(StoreFacts(facts=facts)).facts]


def graph(memory: Memory, kind: int = PASSAGE) -> Path:
    """Where the graph of a memory lies."""
    return hnsw.get_graph_path(memory.path, kind)


def index(memory: Memory) -> VectorIndex:
    """What a memory holds of its vectors, brought up to date."""
    search_semantic(memory, "red", all_projects=True)
    held = memory.app.context.semantic_index._index
    assert held is not None
    return held


def get_active_graph(memory: Memory, kind: int = PASSAGE) -> hnsw.HnswGraph | None:
    """The graph that searches ask."""
    graphs = index(memory)._sidecars
    assert graphs is not None
    return graphs.get(kind)


def count_graph_vectors(memory: Memory, kind: int = PASSAGE) -> int:
    """How many vectors that graph has; 0 without one."""
    found = get_active_graph(memory, kind)
    return 0 if found is None else found.entry.vectors


def list_sidecar_files(memory: Memory) -> list[str]:
    """The names of what lies beside a memory because of its graphs."""
    return sorted(path.name for path in memory.path.parent.iterdir() if ".hnsw" in path.name)


def check(memory: Memory) -> Check:
    """What the doctor says of the graphs."""
    return next(one for one in memory.call(Diagnose()).checks if one.name == "vector graphs")


def answers(memory: Memory) -> list[list[tuple[str, float]]]:
    """What several searches find."""
    queries = ("red boat", "number7", "blue car number12", "a house by the river", "nothing")
    results = [search_semantic(memory, query, top_k=20, all_projects=True) for query in queries]
    return [[(hit.fact.id, hit.score) for hit in result.hits] for result in results]


def build_graph(memory: Memory, kind: int = PASSAGE) -> hnsw.GraphBuild:
    """A graph of what the memory holds now, complete, but not published."""

    def source(tx: Tx) -> hnsw.GraphInput | None:
        return opened.prepare_graph_input(tx, kind)

    opened = VectorIndex("words-1/64", hnsw.Sidecars(memory.path, 1))
    found = memory._runner.run(memory.app.context.database.read(source))
    assert found is not None
    build = hnsw.GraphBuild(memory.path, found)
    while build.step():
        pass
    return build


def publish_graph(memory: Memory, build: hnsw.GraphBuild) -> bool:
    return memory._runner.run(memory.app.context.database.write(build.publish))


def test_results_are_the_same_with_and_without_a_graph(
    memory_factory: MemoryFactory, memory: Memory, monkeypatch: pytest.MonkeyPatch
) -> None:
    for bound in ("CANDIDATES_MIN", "SHORTLIST_MIN"):
        monkeypatch.setattr(vector_index, bound, 400)  # then every candidate is scored by its vector
    fill(memory, 300)
    fill(memory, 80, start=300, project="home")
    embed(memory)

    without = memory_factory(embedder=WordEmbedder(64), vectors_sidecar_from=0)

    assert count_graph_vectors(memory) == 380
    assert get_active_graph(without) is None
    assert answers(without) == answers(memory)


def test_recall_stays_high_with_few_graph_candidates(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    memory = memory_factory(embedder=WordEmbedder(384), vectors_sidecar_from=FROM)
    monkeypatch.setattr(vector_index, "SIDECAR_CANDIDATES_MIN", 100)
    monkeypatch.setattr(limits, "LIST_DEPTH", 20)
    count = examples(1_500, 3_000)
    for start in range(0, count, 500):
        fill(memory, 500, start=start)
    embed(memory)
    exact = memory_factory(embedder=WordEmbedder(384), vectors_sidecar_from=0)
    monkeypatch.setattr(vector_index, "CANDIDATES_MIN", count)

    right = sum(
        len(
            {hit.fact.id for hit in search_semantic(memory, query).hits}
            & {hit.fact.id for hit in search_semantic(exact, query).hits}
        )
        for query in (f"{WORDS[n % 8]} {WORDS[n % 5]} number{n * 31 % count}" for n in range(40))
    )

    assert count_graph_vectors(memory) == count
    assert right >= 0.9 * 400


def test_doctor_reports_a_backlog_and_graphs_only_if_there_are_any(memory: Memory) -> None:
    def list_reported() -> set[str]:
        checks = memory.call(Diagnose()).checks
        return {one.name for one in checks if not one.is_routine} & {"vectors", "vector graphs"}

    memory.hold_background()
    fill(memory, FROM - 1)
    assert list_reported() == {"vectors"}

    embed(memory)
    assert list_reported() == set()

    fill(memory, 1, start=FROM)
    embed(memory)
    assert list_reported() == {"vector graphs"}


def test_no_graph_below_the_threshold_or_when_disabled(memory_factory: MemoryFactory, memory: Memory) -> None:
    fill(memory, FROM - 1)
    embed(memory)
    assert list_sidecar_files(memory) == []
    assert check(memory).found == f"not needed below {FROM} vectors"

    never = memory_factory("never.db", embedder=WordEmbedder(64), vectors_sidecar_from=0)
    fill(never, FROM + 1)
    embed(never)

    assert list_sidecar_files(never) == []
    assert get_active_graph(never) is None
    assert check(never).ok is True
    assert "vectors.sidecar_from is 0" in check(never).found


def test_without_usearch_vectors_are_searched_by_their_bits(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "usearch", None)
    monkeypatch.setattr(hnsw, "is_installed", lambda: False)
    memory = memory_factory(embedder=WordEmbedder(64), vectors_sidecar_from=FROM)
    fill(memory, FROM)
    embed(memory)

    hits = search_semantic(memory, "red boat").hits

    assert len(hits) == 10
    assert list_sidecar_files(memory) == []
    assert check(memory).ok is True
    assert ".[scale]" in check(memory).found


def test_a_process_that_only_stores_and_searches_imports_no_usearch(tmp_path: Path) -> None:
    script = (
        "import sys, cortex\n"
        f"with cortex.open({str(tmp_path / 'm.db')!r}) as memory:\n"
        "    memory.store('a red boat')\n"
        "    memory.search('boat', mode='text')\n"
        "    memory.doctor()\n"
        "print([name for name in ('usearch', 'numpy') if name in sys.modules])\n"
    )
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_HOME": str(tmp_path)}

    done = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, text=True, check=True)

    assert done.stdout == "[]\n"


def test_local_model_loads_after_building_a_graph(tmp_path: Path) -> None:
    script = (
        "import sys, cortex\n"
        "from cortex.memory.embed.stub import WordEmbedder\n"
        "from cortex.memory.ops.facts.write import NewFact\n"
        f"with cortex.open({str(tmp_path / 'm.db')!r}, embedder=WordEmbedder(64), vectors_sidecar_from=50) as memory:\n"
        "    memory.store_batch([NewFact(content=f'boat number {n}') for n in range(60)])\n"
        "    memory.embed()\n"
        "assert 'usearch' in sys.modules\n"
        "import onnxruntime\n"
    )
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_HOME": str(tmp_path)}

    done = subprocess.run([sys.executable, "-c", script], check=False, env=environment, capture_output=True, text=True)

    assert done.returncode == 0
    assert done.stderr == ""


@posix
def test_graph_file_is_private(memory: Memory) -> None:
    before = os.umask(0)
    try:
        fill(memory, FROM)
        embed(memory)
    finally:
        os.umask(before)

    assert [graph(memory).name] == list_sidecar_files(memory)
    assert graph(memory).stat().st_mode & 0o777 == 0o600


def test_new_vectors_are_found_at_once_and_added_at_a_quarter_growth(memory: Memory) -> None:
    fill(memory, 300)
    embed(memory)
    fill(memory, 90, start=300)
    memory.store("a purple submarine")
    embed(memory)
    assert count_graph_vectors(memory) == 300
    assert contents(search_semantic(memory, "purple submarine"))[0] == "a purple submarine"

    fill(memory, 20, start=400)
    embed(memory)

    assert count_graph_vectors(memory) == 411
    assert contents(search_semantic(memory, "purple submarine"))[0] == "a purple submarine"


def test_retracted_fact_still_in_the_graph_is_not_found(memory: Memory) -> None:
    ids = fill(memory, 300)
    embed(memory)
    nearest = search_semantic(memory, "red red red number0").hits[0].fact.id

    memory.call(RetractFact(id=nearest))

    assert count_graph_vectors(memory) == 300
    assert nearest in ids
    assert nearest not in {hit.fact.id for hit in search_semantic(memory, "red red red number0").hits}


def test_selective_filter_finds_all_matches(memory: Memory) -> None:
    fill(memory, 400)
    fill(memory, 30, start=400, project="home")
    fill(memory, 250, start=430, project="far")
    embed(memory)

    at_home = search_semantic(memory, "red boat", project="home", top_k=100)
    far = search_semantic(memory, "red boat", project="far", top_k=200)

    assert count_graph_vectors(memory) == 680
    assert len(at_home.hits) == 30
    assert {hit.fact.project for hit in at_home.hits} == {"home"}
    assert len(far.hits) == 200
    assert {hit.fact.project for hit in far.hits} == {"far"}


def test_dialogues_need_only_one_graph(memory: Memory) -> None:
    facts = [NewFact(content=f"{WORDS[n % 8]} turn{n}", thread=f"talk {n // 20}", seq=n) for n in range(300)]
    memory.call(StoreFacts(facts=facts))
    embed(memory)

    hits = search_semantic(memory, "turn41", explain=True).hits

    assert list_sidecar_files(memory) == ["memory.db.hnsw-1"]
    assert count_graph_vectors(memory) == 300
    assert "turn41" in hits[0].fact.content


def test_forgetting_removes_the_graph_in_every_process_until_rebuilt(memory: Memory) -> None:
    fill(memory, 300)
    secret = memory.store("a purple submarine").id
    embed(memory)
    other = open_paused_memory(memory.reopen())
    assert count_graph_vectors(memory) == 301
    assert count_graph_vectors(other) == 301
    signs = signs_of(memory, secret)
    assert signs in graph(memory).read_bytes()

    receipt = memory.call(ForgetFact(id=secret))

    assert receipt.state == "scrubbed"
    assert list_sidecar_files(memory) == []
    assert get_active_graph(memory) is None
    assert get_active_graph(other) is None
    assert "a purple submarine" not in contents(search_semantic(other, "purple submarine"))
    embed(memory)
    assert count_graph_vectors(memory) == 300
    assert count_graph_vectors(other) == 300
    assert [path.name for path in memory.path.parent.iterdir() if path.is_file() and signs in path.read_bytes()] == []
    other.close()


def signs_of(memory: Memory, fact_id: str) -> bytes:
    """The signs of a fact's only vector."""
    connection = memory.sql()
    ((codes,),) = connection.execute(
        "SELECT codes FROM vector JOIN revision AS r ON r.id = revision_id WHERE fact_id = ?", (fact_id,)
    ).fetchall()
    connection.close()
    bits = "".join("1" if 0 < code < 128 else "0" for code in codes)
    return int(bits, 2).to_bytes(len(codes) // 8, "big")


def test_graph_being_built_during_a_forget_is_discarded(memory: Memory) -> None:
    ids = fill(memory, 300)
    embed(memory)
    memory.call(Reindex())
    half = build_graph(memory)
    complete = build_graph(memory)
    assert half.holds_claim is True
    assert complete.holds_claim is False
    assert half.save()

    memory.call(ForgetFact(id=ids[0]))

    assert half.holds_claim is False
    assert half.save() is False
    assert publish_graph(memory, half) is False
    half.end()
    complete.end()
    assert list_sidecar_files(memory) == []


def test_graph_saved_before_a_forget_is_not_published_after_it(memory: Memory) -> None:
    ids = fill(memory, 300)
    embed(memory)
    memory.call(Reindex())
    build = build_graph(memory)
    memory.call(ForgetFact(id=ids[0]))
    again = build_graph(memory)
    assert again.save()

    # As if it had been written in the moment after the file was taken away.
    build._identity = again._identity
    build._claimed = True

    assert not publish_graph(memory, build)
    assert publish_graph(memory, again)
    assert count_graph_vectors(memory) == 299


def test_one_process_builds_the_graph_and_a_dead_builder_is_replaced(memory: Memory) -> None:
    fill(memory, 300)
    embed(memory)
    memory.call(Reindex())
    first = build_graph(memory)

    second = build_graph(memory)
    os.utime(memory.path.with_name(list_sidecar_files(memory)[0]), (1, 1))
    third = build_graph(memory)

    assert first.holds_claim is False
    assert second.holds_claim is False
    assert third.holds_claim is True
    assert first.save() is False
    assert second.save() is False
    assert third.save() is True
    first.end()
    assert publish_graph(memory, third)
    assert [graph(memory).name] == list_sidecar_files(memory)


def test_cancelled_build_leaves_no_files(memory: Memory) -> None:
    fill(memory, 300)
    embed(memory)
    memory.call(Reindex())

    made = memory._runner.run(memory.app.context.semantic_index._graph_builder.run(lambda: True, ignore_progress))

    assert made == 0
    assert list_sidecar_files(memory) == []


def cut(path: Path) -> None:
    with path.open("rb+") as file:
        file.truncate(path.stat().st_size // 2)


def flip_byte(path: Path) -> None:
    at = path.stat()
    with path.open("rb+") as file:
        file.seek(at.st_size // 2)
        byte = file.read(1)[0]
        file.seek(at.st_size // 2)
        file.write(bytes([byte ^ 0xFF]))
    os.utime(path, ns=(at.st_atime_ns, at.st_mtime_ns))


def replace_with_copy(path: Path) -> None:
    shutil.copy2(path, path.with_name("copy"))
    path.with_name("copy").replace(path)


def empty_file(path: Path) -> None:
    path.write_bytes(b"")


def delete_file(path: Path) -> None:
    path.unlink()


def replace_with_link(path: Path) -> None:
    path.rename(path.with_name("elsewhere"))
    path.symlink_to(path.with_name("elsewhere"))


@pytest.mark.parametrize(
    "harm",
    [cut, flip_byte, replace_with_copy, empty_file, delete_file, replace_with_link],
    ids=lambda harm: harm.__name__,
)
def test_modified_graph_is_reported_never_opened_and_rebuilt(
    memory_factory: MemoryFactory, memory: Memory, harm: Callable[[Path], None]
) -> None:
    fill(memory, 300)
    embed(memory)
    right = answers(memory)
    memory.close()
    harm(graph(memory))

    again = open_paused_memory(memory_factory(embedder=WordEmbedder(64), vectors_sidecar_from=FROM))
    told = check(again)

    assert told.ok is False
    assert str(graph(memory)) in told.found
    assert "cortex embed" in told.hint
    assert answers(again) == right
    assert get_active_graph(again) is None
    assert set(index(again)._sidecars.told) == {PASSAGE}  # type: ignore[union-attr]
    embed(again)
    assert count_graph_vectors(again) == 300
    assert answers(again) == right
    assert check(again).ok is True


def test_silent_corruption_is_detected(memory: Memory) -> None:
    fill(memory, 300)
    embed(memory)
    known = get_active_graph(memory)
    assert known is not None
    wrong = hnsw.GraphExpectation(**{**known.entry.__dict__, "digest": bytes(16)})

    with pytest.raises(hnsw.Corrupt, match="was changed"):
        hnsw.open_graph(graph(memory), wrong, 64)


def test_reindex_removes_the_graph_and_a_running_process_rebuilds_it(memory: Memory) -> None:
    fill(memory, 300)
    embed(memory)

    memory.call(Reindex())

    assert list_sidecar_files(memory) == []
    assert get_active_graph(memory) is None
    embed(memory)
    assert count_graph_vectors(memory) == 300


def test_rebuilt_vectors_invalidate_the_graph(memory: Memory) -> None:
    fill(memory, 300)
    embed(memory)
    before = get_active_graph(memory)
    assert before is not None

    embed(memory, anew=True)

    now = get_active_graph(memory)
    assert now is not None
    assert count_graph_vectors(memory) == 300
    assert now.entry.last_id > before.entry.last_id


def test_backup_has_no_graph_and_restore_removes_it(memory: Memory, tmp_path: Path) -> None:
    fill(memory, 300)
    embed(memory)
    target = tmp_path / "backup" / "copy.db"
    target.parent.mkdir()
    memory.call(Backup(target=str(target)))
    fill(memory, 100, start=300)
    embed(memory)
    assert list(target.parent.iterdir()) == [target]

    maintenance.restore(memory.app.context.settings, target, ignore_progress)

    assert list_sidecar_files(memory) == []
    assert get_active_graph(memory) is None
    embed(memory)
    assert count_graph_vectors(memory) == 300


def test_graph_is_built_in_the_background_after_embedding(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder=WordEmbedder(64), vectors_sidecar_from=FROM)
    fill(memory, 300)
    embed(memory)
    memory.call(Reindex())
    building = memory.app.context.semantic_index._graph_builder

    building.begin()
    thread = building._worker._thread
    while building._paused_until == 0.0:
        assert thread is not None
        thread.join(0.01)

    assert count_graph_vectors(memory) == 300


READS = """
import asyncio, os, sys, urllib.request
from pathlib import Path
sys.path.insert(0, sys.argv[2])
from cortex.memory.embed.stub import WordEmbedder
from embedders import contents, search_semantic
from memory_harness import Clock, Memory
from cortex.db import migrate
from cortex.trust.ops.verification import schedule  # the other user may be unable to read Python's own modules
from cortex.memory.index import vector_index

known = migrate.load_migrations()  # read while this may be read
migrate.load_migrations = lambda: known
if os.geteuid() == 0:
    os.setgroups([])
    os.setgid(65534)
    os.setuid(65534)
path = Path(sys.argv[1])
memory = Memory(path, path.parent, Clock(), embedder=WordEmbedder(64), vectors_sidecar_from=200)
print(contents(search_semantic(memory, "purple submarine"))[0])
print(memory.app.context.semantic_index._index._sidecars.get(1))
memory.close()
"""


@posix
def test_graph_is_skipped_without_error_in_a_read_only_folder(shared_folder: Path) -> None:
    with Memory(
        shared_folder / "m.db", shared_folder, Clock(), embedder=WordEmbedder(64), vectors_sidecar_from=200
    ) as m:
        fill(m, 300)
        m.store("a purple submarine")
        embed(m)
    m.path.chmod(0o444)
    shared_folder.chmod(0o555)

    done = subprocess.run(
        [sys.executable, "-c", READS, str(m.path), str(Path(__file__).parents[2])],
        capture_output=True,
        text=True,
        check=False,
    )
    shared_folder.chmod(0o755)

    assert done.stderr == ""
    assert done.stdout == "a purple submarine\nNone\n"
