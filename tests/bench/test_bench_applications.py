"""The `applications` suite."""

import json
from pathlib import Path

import pytest

from cortex.bench import figures, suites
from cortex.bench.applications import products
from cortex.bench.figures import Benchmark
from cortex.bench.suites import Options
from cortex.bench.table import lines
from cortex.errors import Invalid
from local_model import MODELS, needs_model

pytestmark = pytest.mark.usefixtures("forked_workers")

EMBEDDED = [name for name in (*products.OWN, *products.PEERS) if name != products.MEM0_PGVECTOR]
INSTALLED = [name for name in EMBEDDED if products.explain_missing(name) is None]


@pytest.fixture
def data(tmp_path: Path) -> str:
    """Two users whose answers to one question are in different turns, among more turns than a search returns."""
    samples = []
    for position in (1, 14):
        texts = [f"I baked {number} cakes." for number in range(14)]
        texts.insert(position, "My boat is called Heron.")
        turns = [{"speaker": ("Ann", "Bo")[number % 2], "text": text} for number, text in enumerate(texts)]
        conversation = {"session_1": turns, "session_1_date_time": "1:56 pm on 8 May, 2023"}
        question = {"question": "What is the boat called?", "evidence": [f"D1:{position + 1}"]}
        samples.append({"conversation": conversation, "qa": [question]})
    path = tmp_path / "chats.json"
    path.write_text(json.dumps(samples))
    return str(path)


def run_suite(data: str = "") -> Benchmark:
    result = suites.run(Options(suite="applications", against=products.PEERS, data=data, quick=True))
    assert isinstance(result, Benchmark)
    return result


def test_growth_has_a_target_for_each_operation() -> None:
    expected = {
        f"{operation}, 4 against 2 users: {name}": 1.5
        for operation in ("get", "put", "filter", "search")
        for name in ("for_user", "CortexStore")
    }
    if "SqliteStore" in INSTALLED:
        expected["search, 4 users, against SqliteStore: CortexStore"] = 10

    result = run_suite()

    assert {figure.name: figure.target.value for figure in result.figures if figure.target} == expected, result.figures
    assert "mem0: skipped, because it is compared only with --data" in lines(result)


def test_growth_with_messages_and_the_sweep_are_measured() -> None:
    result = suites.run(Options(suite="applications", facts=(400, 600), quick=True))

    values = {figure.name: figure.value for figure in result.figures}
    assert [figure for figure in result.figures if figure.failed] == []
    assert {f"{name}, 600 against 400 messages" for name in ("add", "search", "recall", "erase")} <= values.keys()
    assert values["sweep of 600 messages: failed writes"] == 0
    assert values["files with erased text"] == 0


@needs_model
def test_every_product_finds_the_answers_and_leaves_home_alone(
    data: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "unused-home"
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("MEM0_DIR", str(home))
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))

    result = run_suite(data)

    values = {figure.name: figure.value for figure in result.figures}
    for name in (*INSTALLED, "for_user, searched at once", "for_user, role and content only"):
        assert values.get(f"{name}: recall@10") == 1, result.figures
    assert values["loader minus for_user, searched at once: recall@10"] == 0
    assert values["recall: evidence in 2,000 tokens"] == 1
    assert not home.exists()


@needs_model
def test_recalled_text_is_scored_on_longmemeval(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))
    turns = [{"role": "assistant", "content": "Call the boat Heron."}, {"role": "user", "content": "My boat is red."}]
    questions = [
        {
            "question_id": role,
            "question": "What about the boat?",
            "haystack_sessions": [[{**turn, "has_answer": turn["role"] == role} for turn in turns]],
            "haystack_session_ids": ["boat"],
            "answer_session_ids": ["boat"],
        }
        for role in ("user", "assistant")
    ]
    path = tmp_path / "oracle.json"
    path.write_text(json.dumps(questions))

    result = suites.run(Options(suite="applications", data=str(path), quick=True))

    assert isinstance(result, Benchmark)
    values = {figure.name: figure.value for figure in result.figures}
    assert values.get("recall: evidence in 2,000 tokens") == 1, result.figures
    assert values["hits among the user's messages: evidence in 2,000 tokens"] == 0.5
    assert values["hits among the user's messages: assistant's evidence in 2,000 tokens"] == 0
    assert values["add and embed a message"]
    with pytest.raises(Invalid, match="cannot compare other products"):
        run_suite(str(path))


def test_missing_packages_and_model_are_reported(data: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setattr(products, "find_version", lambda _: None)

    report = list(lines(run_suite(data)))

    assert "mem0: skipped, because mem0ai is not installed" in report
    assert "CortexStore: langgraph is not installed" in report
    assert "conversations: embedding is turned off (embedder.kind is none)" in report


def test_data_without_conversations_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "pairs.jsonl"
    path.write_text('{"query": "Which boat?", "relevant": "Heron"}\n')

    with pytest.raises(Invalid, match="has no conversations"):
        run_suite(str(path))


def test_ratio_compares_samples_of_the_same_round() -> None:
    figure = figures.make_ratio_figure("growth", [2, 20, 3], [1, 10, 30], figures.at_most(1.5))

    assert figure.value == 2
    assert figure.verdict == "missed"
