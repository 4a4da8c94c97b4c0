"""The `retrieval` suite and its published scores."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import structs
from probe_workers import fork_workers

from cortex.bench import published_scores, suites
from cortex.bench.retrieval import suite
from cortex.bench.retrieval.suite import MODES, Measured, RetrievalSets
from cortex.bench.suites import Options
from cortex.bench.table import lines
from cortex.errors import Conflict, Invalid
from local_model import MODELS, needs_model, needs_reranker

COMMAND = "import sys; from cortex.bench.command import benchmark; sys.exit(benchmark.main(standalone_mode=False))"
# The variation that a different CPU or version of SQLite or onnxruntime can cause.
TOLERANCE = 0.01
MEASURES = {"recall@5", "recall@10", "any@5", "mrr", "ndcg@10"}
# Of the first 40 questions, which need fewer documents than all: measured once, like what is published.
SCORES_OF_SOME = {
    "text": {"recall@5": 0.5, "recall@10": 0.55, "any@5": 0.5, "mrr": 0.3328, "ndcg@10": 0.3857},
    "semantic": {"recall@5": 0.85, "recall@10": 0.9, "any@5": 0.85, "mrr": 0.5912, "ndcg@10": 0.6749},
    "hybrid": {"recall@5": 0.8375, "recall@10": 0.9, "any@5": 0.85, "mrr": 0.5527, "ndcg@10": 0.6396},
}


def find_regressions(published: published_scores.Published, measured: Measured) -> Iterator[str]:
    """Yield a message for each score that has dropped below its published value."""
    now = published_scores.extract_means(measured)
    for mode, scores in published.get(measured.data, {}).items():
        for name, value in scores.items():
            current = now.get(mode, {}).get(name, 0.0)
            if current < value - TOLERANCE:
                yield f"{measured.data}: {name} of {mode} dropped from {value} to {current}"


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A small dialogue in the format of LoCoMo."""
    said = [
        "The boat is called Heron.",
        "Where is it?",
        "In the harbour of Oslo.",
        "It needs paint.",
        "Green, like before.",
    ]
    turns = [{"speaker": "Ann", "dia_id": f"D1:{number}", "text": text} for number, text in enumerate(said, 1)]
    qa = [
        {"question": "What is the boat called?", "evidence": ["D1:1"], "category": 4},
        {"question": "In which town is the harbour?", "evidence": ["D1:3", "D1:2"], "category": 1},
        {"question": "Who sank it?", "evidence": ["D1:1"], "category": 5},
    ]
    path = tmp_path / "dialogue.json"
    path.write_text(json.dumps([{"conversation": {"session_1": turns}, "qa": qa}]))
    return path


def run(*arguments: str, cwd: Path, **environment: str) -> Any:
    done = subprocess.run(
        [sys.executable, "-c", COMMAND, "--json", "--suite", "retrieval", *arguments],
        env={"HOME": str(cwd), "PATH": "", "TMPDIR": str(cwd), **environment},
        cwd=cwd,
        capture_output=True,
        check=True,
    )
    assert done.stderr == b""
    return json.loads(done.stdout)


def test_only_full_text_is_measured_without_an_embedder(data: Path, tmp_path: Path) -> None:
    found = run("--data", "dialogue.json", "--results", "results.jsonl", cwd=tmp_path, CORTEX_EMBEDDER_KIND="none")

    assert found["semantic"] is None
    assert found["hybrid"] is None
    assert found["embedder"] is None
    assert "embedding is turned off" in found["notes"][0]
    assert found["facts"] == 5
    assert found["questions"] == 2
    assert found["left_out"] == {"questions of category 5": 1}
    assert set(found["text"]) == {*MEASURES, "latency_ms"}
    assert all({"mean", "low", "high"} == set(found["text"][name]) for name in MEASURES)
    assert set(found["text"]["latency_ms"]) == {"p50", "p95"}
    assert found["text"]["any@5"]["mean"] == 1.0


def test_results_have_one_line_per_question_and_mode(data: Path, tmp_path: Path) -> None:
    run("--data", str(data), "--results", "results.jsonl", cwd=tmp_path, CORTEX_EMBEDDER_KIND="none")

    rows = [json.loads(line) for line in (tmp_path / "results.jsonl").read_bytes().splitlines()]

    assert [row["id"] for row in rows] == ["conversation-1/1", "conversation-1/2"]
    assert rows[0]["found"][0] == "D1:1"
    assert rows[1]["relevant"] == {"D1:2": 1.0, "D1:3": 1.0}
    assert all(set(row["scores"]) == MEASURES for row in rows)


def test_existing_results_file_is_not_overwritten(data: Path, tmp_path: Path) -> None:
    kept = tmp_path / "kept.jsonl"
    kept.write_text("mine")

    with pytest.raises(Conflict):
        suites.run(Options(suite="retrieval", data=str(data), results=str(kept)))

    assert kept.read_text() == "mine"


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (Options(suite="memory", data="x"), "the memory suite does not accept --data"),
        (Options(suite="retrieval", against=("chromadb",)), "the retrieval suite does not accept --against"),
        (Options(suite="vectors", entries=(5,)), "the vectors suite does not accept --entries"),
        (Options(suite="memory", against=("usearch",)), "cannot compare with 'usearch'"),
    ],
)
def test_options_of_another_suite_are_refused(options: Options, expected: str) -> None:
    with pytest.raises(Invalid, match=expected):
        suites.run(options)


@needs_model
@pytest.mark.parametrize("content", ['{"query": "a vessel", "relevant": "The boat is green."}\n'])
@needs_reranker
def test_all_modes_are_top_level_fields_of_the_result(tmp_path: Path, content: str) -> None:
    (tmp_path / "lines.jsonl").write_text(content)

    found = run("--data", "lines.jsonl", cwd=tmp_path, CORTEX_EMBEDDER_FOLDER=str(MODELS))

    assert [found[mode]["mrr"]["mean"] for mode in ("semantic", "hybrid")] == [1.0, 1.0]
    assert found["text"]["mrr"]["mean"] == 0.0
    assert found["notes"] == []


def run_on_own_sets(*, quick: bool) -> RetrievalSets:
    with pytest.MonkeyPatch.context() as patch, fork_workers():
        patch.setenv("CORTEX_EMBEDDER_KIND", "local")
        patch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))
        if quick:
            dialogues = next(suite.read_bundled_sets())
            patch.setattr(suite, "read_bundled_sets", lambda: iter([dialogues]))
        found = suites.run(Options(suite="retrieval", quick=quick))
    assert isinstance(found, RetrievalSets)
    return found


@pytest.fixture(scope="module")
def sample_run() -> RetrievalSets:
    """The first questions of the dialogues."""
    return run_on_own_sets(quick=True)


@pytest.fixture(scope="module")
def full_run() -> RetrievalSets:
    """Our own sets, all of them: a minute or more."""
    return run_on_own_sets(quick=False)


@needs_model
@pytest.mark.xdist_group("retrieval")
def test_scores_of_the_first_questions_do_not_regress(sample_run: RetrievalSets) -> None:
    assert [one.data for one in sample_run.sets] == ["dialogues"]
    assert list(find_regressions({"dialogues": SCORES_OF_SOME}, sample_run.sets[0])) == []


@needs_model
@pytest.mark.soak
@pytest.mark.xdist_group("retrieval")
def test_no_published_score_has_fallen(full_run: RetrievalSets) -> None:
    scores = published_scores.read()

    assert "dialogues" in scores
    assert [sentence for one in full_run.sets for sentence in find_regressions(scores, one)] == []


@needs_model
@pytest.mark.soak
@pytest.mark.xdist_group("retrieval")
@pytest.mark.parametrize("number", [0, 1])
@pytest.mark.parametrize("other", ["text", "semantic"])
@pytest.mark.parametrize("measure", ["recall_10", "any_5"])
def test_hybrid_search_beats_full_text_and_semantic(
    full_run: RetrievalSets, number: int, other: str, measure: str
) -> None:
    one = full_run.sets[number]

    assert getattr(one.hybrid, measure).mean > getattr(getattr(one, other), measure).mean, one.data


@needs_model
@pytest.mark.soak
@pytest.mark.xdist_group("retrieval")
def test_hybrid_search_beats_full_text_on_transcripts(full_run: RetrievalSets) -> None:
    (gain,) = [one.hybrid_minus_text for one in full_run.sets if one.data == suite.TRANSCRIPTS]

    assert min(gain.recall_5.mean, gain.recall_10.mean, gain.mrr.mean) >= 0.03


@needs_model
@pytest.mark.xdist_group("retrieval")
def test_text_output_shows_the_scores_of_every_dataset(sample_run: RetrievalSets) -> None:
    another = structs.replace(sample_run.sets[0], data="another set")

    shown = "\n".join(lines(structs.replace(sample_run, sets=[*sample_run.sets, another])))

    assert all(name in shown for name in ("dialogues", "another set"))
    assert shown.count("hybrid - semantic") == 2
    assert all(f"\n{mode} " in shown for mode in MODES if mode != "deep")


def test_score_regression_is_reported() -> None:
    spread = {"mean": 0.5, "low": 0.4, "high": 0.6}
    scores = dict.fromkeys(MEASURES, spread) | {"latency_ms": {"p50": 1.0, "p95": 2.0}}
    nothing = dict.fromkeys(["embedder", "semantic", "hybrid", "hybrid_minus_text", "hybrid_minus_semantic"])
    counts = {"data": "set", "format": "F", "facts": 1, "questions": 1, "left_out": {}, "notes": []}
    one = msgspec.convert({**counts, **nothing, "text": scores}, Measured)

    fallen = list(find_regressions({"set": {"text": {"mrr": 0.52, "any@5": 0.505}, "hybrid": {"mrr": 0.1}}}, one))

    assert fallen == ["set: mrr of text dropped from 0.52 to 0.5", "set: mrr of hybrid dropped from 0.1 to 0.0"]
    assert list(find_regressions({"another": {"text": {"mrr": 0.9}}}, one)) == []


def test_quick_run_samples_answerable_questions() -> None:
    for whole in suite.read_bundled_sets():
        some = suite.shorten_collection(whole)

        known = {(document.part, document.id) for document in some.documents}
        assert 0 < len(some.questions) <= 40
        assert all((q.part, name) in known for q in some.questions for name in q.relevant)
