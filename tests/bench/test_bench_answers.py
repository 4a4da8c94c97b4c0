"""The questions that the `applications` suite writes for a reader, and the rate of right answers."""

import json
import re
import sys
from pathlib import Path
from typing import Any

import pytest
from tests.sessions.learning.mock_model import RawResponse, serve_replies

import forked
from cortex.bench import suites
from cortex.bench.applications import questions, verdicts
from cortex.bench.retrieval import datasets
from cortex.bench.steps import Options
from cortex.errors import Conflict, Invalid, NotFound, Unavailable
from local_model import MODELS, needs_model

BOATS = ("Heron", "Puffin")
GOLD = [
    {"id": f"q{number}", "question": "Why?", "gold": "Because", "category": 1 + number // 8} for number in range(10)
]
JUDGED = [{"id": f"q{number}", "answer": "Café, I think", "correct": number < 8} for number in range(10)]
LINES = "".join(f"{json.dumps(row, ensure_ascii=False)}\n" for row in JUDGED)
TABLE = "id,answer,correct\r\n" + "".join(f'{row["id"]},"a, b",{str(row["correct"]).upper()}\r\n' for row in JUDGED)


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Two conversations with ten questions each. Their gold answers are in no message."""
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))
    samples = []
    for boat in BOATS:
        texts = [f"My boat is called {boat}.", *(f"I baked {number} cakes for the fair." for number in range(39))]
        turns = [{"speaker": ("Ann", "Bo")[number % 2], "text": text} for number, text in enumerate(texts)]
        conversation = {"session_1": turns, "session_1_date_time": "1:56 pm on 8 May, 2023"}
        entry = {"question": "What is the boat called?", "answer": f"GOLD {boat}", "evidence": ["D1:1"], "category": 4}
        samples.append({"conversation": conversation, "qa": [entry] * 10})
    path = tmp_path / "chats.json"
    path.write_text(json.dumps(samples))
    return path


def run_suite(**options: Any) -> Any:
    paths = {name: str(value) for name, value in options.items() if isinstance(value, Path)}
    return suites.run(Options(suite="applications", **options | paths))


def read_rows(path: Path) -> list[Any]:
    return [json.loads(line) for line in path.read_bytes().splitlines()]


def score(folder: Path, content: bytes) -> verdicts.AnswerScore:
    (folder / "gold.jsonl").write_text("\n".join(map(json.dumps, GOLD)))
    (folder / "judged").write_bytes(content)
    return verdicts.score_verdicts(folder / "gold.jsonl", folder / "judged")


def run_command(*arguments: object) -> Any:
    command = [sys.executable, "-m", "cortex", "benchmark", "applications", *map(str, arguments)]
    return forked.run(command, capture_output=True, text=True, check=False)


@needs_model
def test_reader_gets_contexts_without_gold_and_verdicts_are_scored(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    results = tmp_path / "results"
    fact = {"text": "Ann owns a boat.", "turn": "U1", "quote": "My boat is called"}
    invented = {"text": "Ann owns a car.", "turn": "U1", "quote": "My car is red"}
    with serve_replies(json.dumps({"facts": [fact, invented]})) as model:
        for name, value in (model.environ | {"CORTEX_LEARN_KEY": "k"}).items():
            monkeypatch.setenv(name, value)
        written = run_command(
            "--data", data, "--results", results, "--conversations=2", "--sample=3", "--budgets=150", "--learn"
        )

    assert written.returncode == 0, written.stderr
    gold = read_rows(results / "gold.jsonl")
    assert [row["gold"] for row in gold] == ["GOLD Puffin"] * 3
    files = {path.stem: read_rows(path) for path in (results / "reader").iterdir()}
    assert files.keys() == {"whole", "recall-150", "learn-150"}
    for name, rows in files.items():
        assert [row["id"] for row in rows] == [row["id"] for row in gold]
        assert rows[0].keys() == {"id", "question", "context"}
        assert "My boat is called Puffin." in rows[0]["context"]
        assert "2023-05-08" in rows[0]["context"]
        assert ("Ann owns a boat." in rows[0]["context"]) == (name == "learn-150")
        assert (rows[0]["context"].count("cakes") == 39) == (name == "whole")
    assert "GOLD" not in str([files, model.requests])
    assert "Heron" not in str([files, model.requests])
    assert model.headers[0]["authorization"] == "Bearer k"
    assert "its quote is not in the user's message" in written.stdout

    judged = tmp_path / "judged.json"
    judged.write_text(json.dumps([{"id": row["id"], "answer": "Puffin", "correct": row != gold[0]} for row in gold]))
    scored = run_command("--questions", results / "gold.jsonl", "--labels", judged)
    assert re.search(r"category 4 +2 of 3 +66.7% +20.8% to 93", scored.stdout), scored.stdout + scored.stderr


@needs_model
def test_nothing_is_written_if_learning_fails(data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with serve_replies(RawResponse(401, {})) as model:
        for name, value in model.environ.items():
            monkeypatch.setenv(name, value)

        with pytest.raises(Unavailable, match="no questions were written: `learn` left 20 messages of conversation-1"):
            run_suite(data=data, results=tmp_path / "results", conversations=(1,), learn=True)

    assert list(tmp_path.glob("*results*")) == []


def test_sample_depends_only_on_the_seed(data: Path) -> None:
    def draw(**options: Any) -> list[str]:
        return [question.id for question in questions.draw_sample(datasets.read(data), Options(**options)).questions]

    assert draw(sample=2) == ["conversation-1/1", "conversation-2/6"]
    assert draw(sample=2, seed=1) != draw(sample=2)
    assert set(draw(sample=2)) < set(draw(sample=5))
    assert len(draw()) == 20


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"conversations": (3,)}, "no questions about conversation-3"),
        ({"budgets": (2_000, 5)}, "invalid --budgets: 5, 2000"),
        ({"learn": True}, "--learn needs a model"),
        ({"data": ""}, "cannot write questions without conversations"),
        ({"facts": (400,)}, "with --data --facts --results"),
        ({"results": "", "sample": 5}, "with --data --sample"),
        ({"results": "", "data": "", "labels": "judged.jsonl"}, "with --labels"),
    ],
)
def test_wrong_options_are_refused(data: Path, tmp_path: Path, options: dict[str, Any], message: str) -> None:
    with pytest.raises(Invalid, match=message):
        run_suite(**{"data": data, "results": tmp_path / "results"} | options)


def test_existing_results_and_missing_gold_answers_are_refused(data: Path, tmp_path: Path) -> None:
    with pytest.raises(Conflict):
        run_suite(data=data, results=tmp_path)

    data.write_text(data.read_text().replace('"answer"', '"other"'))
    with pytest.raises(Invalid, match="conversation-1/1 has no gold answer"):
        run_suite(data=data, results=tmp_path / "results")


@pytest.mark.parametrize(
    "content",
    [
        LINES.encode(),
        LINES.replace("\n", "\r\n\r\n").encode("utf-16"),
        LINES.replace("\n", "\n\ufeff").encode("utf-8-sig"),
        LINES.replace('"Café, I think"', "2020").replace("true", '"True"').encode(),
        json.dumps(JUDGED[::-1], indent=2).encode(),
        (json.dumps(JUDGED[:4]) + json.dumps(JUDGED[4:])).encode(),
        f"{TABLE},,\r\n".encode("utf-8-sig"),
        TABLE.replace(",", ";").replace("a; b", "Café\r\nau lait").encode("cp1252"),
        TABLE.replace("id,", "ID ,", 1).replace("correct", "Correct ", 1).encode(),
        f"sep=;\r\n{TABLE.replace(',', ';')}".encode("utf-8-sig"),
        f"sep=|\n{TABLE.replace(',', '|')}".encode(),
        TABLE.replace("\r\n", ",,\r\n").encode(),
        LINES.replace('"answer"', '"question": "Why?", "reason": "It is", "answer"').encode(),
        f"```json\n{LINES}\n```\n".encode(),
    ],
    ids=[
        "lines",
        "utf-16",
        "joined",
        "lax values",
        "array",
        "two arrays",
        "csv",
        "european csv",
        "header",
        "sep",
        "pipe",
        "columns",
        "reason",
        "fence",
    ],
)
def test_files_are_read_as_people_save_them(tmp_path: Path, content: bytes) -> None:
    assert score(tmp_path, content).rates == [
        verdicts.AnswerRate("all", 8, 10, 0.8, 0.4902, 0.9433),
        verdicts.AnswerRate("category 1", 8, 8, 1, 0.6756, 1),
        verdicts.AnswerRate("category 2", 0, 2, 0, 0, 0.6576),
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (LINES.partition("\n")[2], r"1 missing \('q0'\)$"),
        (LINES * 2, r"10 repeated \('q0', 'q1', 'q2', 'q3', 'q4', …\)$"),
        (LINES.replace("q9", "q99"), r"1 missing \('q9'\); 1 unknown \('q99'\)$"),
        (LINES.replace("false", "null"), "invalid row 9 .*correct"),
        (LINES.replace("false", '"partly"'), "invalid row 9 .*correct"),
        (LINES.replace('"answer"', '"other"'), "invalid row 1 .*it takes id, answer"),
        (TABLE.replace("FALSE", ""), "invalid row 9 .*correct"),
        (LINES[:-5], "cannot read .*line 10"),
        ("\n", "has no rows"),
    ],
    ids=["missing", "repeated", "unknown", "null", "partly", "no answer", "empty cell", "cut off", "empty"],
)
def test_incomplete_verdicts_get_no_rate(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(Invalid) as caught:
        score(tmp_path, text.encode())

    assert re.search(message, caught.value.message), caught.value.message


def test_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(NotFound, match=r"gold\.jsonl"):
        run_suite(questions=tmp_path / "gold.jsonl", labels=tmp_path / "judged.jsonl")


@pytest.mark.parametrize("content", [LINES, TABLE], ids=["json", "csv"])
def test_misspelt_field_of_a_verdict_is_named(tmp_path: Path, content: str) -> None:
    with pytest.raises(Invalid, match="has no field 'corrects'; did you mean correct"):
        score(tmp_path, content.replace("correct", "corrects").encode())


@pytest.mark.parametrize(("field", "misspelt"), [("evidence", "evidences"), ("speaker", "Speaker"), ("qa", "qas")])
def test_misspelt_field_of_a_dataset_is_named(data: Path, field: str, misspelt: str) -> None:
    data.write_text(data.read_text().replace(f'"{field}"', f'"{misspelt}"'))

    with pytest.raises(Invalid, match=f"unknown field '{misspelt}'; did you mean {field}"):
        datasets.read(data)
