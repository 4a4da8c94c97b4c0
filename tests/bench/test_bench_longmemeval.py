"""LongMemEval's format: what is read, what is refused, and the session-level measures."""

import json
from pathlib import Path
from typing import Any

import pytest

from cortex.bench import suites, table
from cortex.bench.retrieval import longmemeval, scores
from cortex.bench.retrieval.collection import Question
from cortex.bench.suites import Options
from cortex.errors import Invalid


def make_instance(question_id: str = "q1", **changes: Any) -> dict[str, Any]:
    chatter = [{"role": "user", "content": f"boat boat boat {number}"} for number in range(14)]
    answer = [
        {"role": "user", "content": "After a long search I bought a boat, and named it Heron.", "has_answer": True},
        {"role": "assistant", "content": "A fine name.", "has_answer": False},
    ]
    return {
        "question_id": question_id,
        "question_type": "single-session-user",
        "question": "Which boat?",
        "answer": 7,
        "question_date": "2023/05/30 (Tue) 23:40",
        "haystack_session_ids": ["chatter", "answer_1"],
        "haystack_dates": ["2023/05/20 (Sat) 02:21", "2023/05/31 (Wed) 09:00"],
        "haystack_sessions": [chatter, answer],
        "answer_session_ids": ["answer_1"],
    } | changes


def write(folder: Path, content: Any) -> Path:
    path = folder / "longmemeval.json"
    path.write_bytes(content if isinstance(content, bytes) else json.dumps(content, indent=1).encode())
    return path


def test_each_question_searches_its_own_haystack_by_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    trips = [[{"role": "user", "content": f"We sailed the boat to {town}."}] for town in ("Oslo", "Kiel")]
    dated = make_instance(
        "q2",
        question="Where did the boat go yesterday?",
        haystack_sessions=trips,
        haystack_session_ids=["oslo", "kiel"],
        haystack_dates=["2023/04/02 (Sun) 10:00", "2023/05/29 (Mon) 10:00"],
        answer_session_ids=["kiel"],
    )
    path = write(tmp_path, [make_instance(), make_instance("q3_abs"), dated])
    results = tmp_path / "results.jsonl"

    result = suites.run(Options(suite="retrieval", data=str(path), results=str(results)))

    rows = [json.loads(line) for line in results.read_text().splitlines()]
    assert [row["found_sessions"] for row in rows] == [["chatter", "answer_1"], ["kiel", "oslo"]]
    assert result.questions == 2
    assert result.left_out == {"abstention questions": 1}
    assert result.text.recall_10.mean == 0.0
    assert result.sessions["text"]["recall_all@5"].mean == 1.0
    assert "by session only" in result.notes[-1]
    assert "recall_any@5" in "\n".join(table.lines(result))


@pytest.mark.parametrize("layout", ["list", "object", "lines"])
def test_turns_keep_their_role_session_and_date(tmp_path: Path, layout: str) -> None:
    one = make_instance()
    path = write(tmp_path, {"list": [one], "object": one, "lines": json.dumps(one).encode() + b"\n"}[layout])

    (haystack,) = longmemeval.read_haystacks(path)

    (question,) = haystack.questions
    last = haystack.documents[-1]
    assert longmemeval.has_format(path)
    assert last.id == "answer_1_2"
    assert last.text == "assistant: A fine name."
    assert last.session == "answer_1"
    assert question.relevant == {"answer_1_1": 1.0}
    assert question.sessions == ["answer_1"]
    assert haystack.documents[0].date < last.date < question.asked_at


def test_a_haystack_may_repeat_a_session(tmp_path: Path) -> None:
    path = write(tmp_path, [make_instance(haystack_session_ids=["answer_1", "answer_1"])])

    (haystack,) = longmemeval.read_haystacks(path)

    assert len({document.id for document in haystack.documents}) == 16


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ([make_instance(), 7], "question 2: invalid LongMemEval question: Expected `object`"),
        ([{"haystack_sessions": []}], "missing required field `question_id`"),
        ([make_instance(haystack_sessions=[[], [{"role": "user"}]])], "`content` - at `$.haystack_sessions[1][0]`"),
        ([make_instance(haystack_dates=["2023/05/20"])], "`haystack_dates` has 1 entries, but `haystack_sessions` has"),
        ([make_instance(haystack_dates=["2023/05/20", "2023/13/01"])], "session 2: invalid date '2023/13/01'"),
        ([make_instance(answer_session_ids=["gone"])], "('q1'): answer session 'gone' is not in"),
        ([make_instance(question=" ")], "`question` is empty"),
        ([make_instance("q1_abs")], "no question can be measured (left out: 1 abstention questions)"),
        (json.dumps([make_instance()]).encode()[:-40], "the JSON is truncated"),
        (json.dumps([make_instance()]).encode().replace(b"Heron", b"H\xe9ron"), "not valid UTF-8"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_malformed_file_is_refused_with_the_cause(tmp_path: Path, content: Any, expected: str) -> None:
    with pytest.raises(Invalid) as refused:
        suites.run(Options(suite="retrieval", data=str(write(tmp_path, content))))

    assert expected in refused.value.message


def test_session_measures_follow_longmemeval() -> None:
    question = Question("q", "?", {}, sessions=["b", "h"])

    judged = scores.judge_sessions(question, scores.Answered([], 0.0, list("abcdefghij")))

    assert judged.any_5 == 1.0
    assert judged.all_5 == 0.0
    assert judged.any_10 == 1.0
    assert judged.all_10 == 1.0
    assert judged.ndcg_5 == 0.5
    assert judged.ndcg_10 == pytest.approx((1 + 1 / 3) / 2)
