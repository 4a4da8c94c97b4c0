"""The `vectors` suite: deterministic vectors, and results compared with exact neighbours."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pytest

from cortex.bench import corpus, fixture, suites
from cortex.bench.figures import Benchmark, Task
from cortex.bench.memory import peers
from cortex.bench.memory.peers import VECTOR_PEERS
from cortex.bench.probe_process import measure
from cortex.bench.table import lines
from cortex.bench.vectors import hybrid_search, index
from cortex.memory.embed.embedder import Vectors
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.search.embed import EmbedFacts
from local_model import MODELS, needs_model, needs_reranker
from suites import describe_missing

pytestmark = pytest.mark.usefixtures("forked_workers")

ALONE = [
    "vectors of 60 facts: insert, wall per vector",
    "vectors of 60 facts: load from segments",
    "vectors of 60 facts: p50",
    "vectors of 60 facts: p95",
    "vectors of 60 facts: recall@10",
    "vectors of 60 facts: memory of the process",
]
MEANT = [
    "search 60 facts, one project, hybrid: p50",
    "search 60 facts, one project, hybrid: p95",
    "search 60 facts, one project, hybrid: CPU, mean",
    "search 60 facts, all projects, hybrid: p50",
    "search 60 facts, all projects, hybrid: p95",
    "search 60 facts, all projects, hybrid: CPU, mean",
    "the same question again",
    "memory of the process that searched 60 facts",
    "100 facts stored and to be found by meaning",
    "first answer from 60 facts: from the start of the process",
    "first answer from 60 facts: loading the model",
    "first answer from 60 facts: less loading the model",
    "MCP server on 60 facts, with the embedder: memory",
    "MCP server on 60 facts, without the embedder: memory",
]


def run(temporary: Path, folder: Path, against: tuple[str, ...] = ()) -> Benchmark:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CORTEX_EMBEDDER_KIND", "local")
        patch.setenv("CORTEX_EMBEDDER_FOLDER", str(folder))
        patch.setattr("tempfile.tempdir", str(temporary))
        found = suites.run(suites.Options(suite="vectors", facts=(60,), quick=True, against=against))
    assert isinstance(found, Benchmark)
    return found


def test_only_vectors_are_measured_without_a_model(tmp_path: Path) -> None:
    found = run(tmp_path, tmp_path / "no models")

    names = [figure.name for figure in found.figures if figure.verdict != "not measured"]
    reasons = {figure.note for figure in found.figures if figure.verdict == "not measured"}
    assert [name for name in names if name.startswith("vectors")] == ALONE
    assert reasons
    assert all(reason.startswith("the model all-MiniLM-L6-v2 is missing") for reason in reasons)
    assert list(tmp_path.iterdir()) == []


@needs_model
@needs_reranker
def test_a_quick_run_measures_everything(tmp_path: Path) -> None:
    found = run(tmp_path, MODELS, VECTOR_PEERS)

    names = [figure.name for figure in found.figures]
    assert [name for name in names if name in {*ALONE, *MEANT}] == [*ALONE, *MEANT]
    assert [figure.note for figure in found.figures if figure.verdict == "not measured"] == []
    assert any(name.startswith("graph of 60 facts") for name in names)
    assert all(name in "\n".join(lines(found)) for name in names)


def test_each_question_is_embedded_for_one_project_and_again_for_all(tmp_path: Path) -> None:
    embedded: list[str] = []

    class RecordingEmbedder(WordEmbedder):
        def embed(self, texts: Sequence[str], /) -> Vectors:
            embedded.extend(texts)
            return super().embed(texts)

    rounds = [["when do invoices go out", "who signs them"]]
    with fixture.open_with_embedder(tmp_path / "facts.db", RecordingEmbedder()) as app, asyncio.Runner() as loop:
        loop.run(fixture.store(app, corpus.generate_facts(60)))
        loop.run(app.call(EmbedFacts()))

        hybrid_search.measure_by_scope(app, loop, 60, rounds)

    assert [embedded.count(question) for question in rounds[0]] == [2, 2]


@pytest.mark.parametrize(
    "peer",
    [
        pytest.param(peer, marks=pytest.mark.soak if peer in peers.PEERS else pytest.mark.system(peer))
        for peer in VECTOR_PEERS
    ],
)
def test_a_peer_finds_the_same_vectors(tmp_path: Path, peer: str) -> None:
    if peers.find_version(peer) is None:
        pytest.skip(describe_missing(peer, "make peers"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CORTEX_EMBEDDER_FOLDER", str(tmp_path / "no models"))
        index.make(Task(probe="make vectors", folder=str(tmp_path), quick=True, size=300))
    (tmp_path / peer).mkdir()

    found = measure(Task(probe="peer vectors", folder=str(tmp_path / peer), quick=True, size=300, peer=peer))

    values = {figure.name: figure.value for figure in found.figures}
    assert found.failed == ""
    assert (values["vectors of 300 facts: recall@10"] or 0) > 0.9


def test_vectors_are_the_same_in_every_run(tmp_path: Path) -> None:
    made = []
    for name in ("one", "two"):
        folder = tmp_path / name
        folder.mkdir()
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("CORTEX_EMBEDDER_FOLDER", str(tmp_path / "no models"))
            index.make(Task(probe="make vectors", folder=str(folder), quick=True, size=300))
        made.append(np.array(index.load_vectors(folder, 300)))

    assert (made[0] == made[1]).all()
    assert np.allclose(np.linalg.norm(made[0], axis=1), 1, atol=1e-5)


def test_ground_truth_is_the_nearest_neighbours(tmp_path: Path) -> None:
    source = np.random.Generator(np.random.PCG64(1))
    held = source.standard_normal((25_000, 384)).astype(np.float32)
    held /= np.linalg.norm(held, axis=1, keepdims=True)
    np.save(tmp_path / "vectors.npy", held)
    np.save(tmp_path / "queries.npy", held[[0, 24_999]])

    found = index.find_exact_neighbours(tmp_path, 25_000)

    exact = np.argsort(-(held[[0, 24_999]] @ held.T), axis=1)[:, :10]
    assert [set(row) for row in exact.tolist()] == found
