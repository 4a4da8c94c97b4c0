"""Benchmark datasets: parsing each format, and errors that name their location."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.base import limits
from cortex.bench.retrieval import datasets, suite
from cortex.bench.retrieval.collection import Collection
from cortex.errors import Invalid, NotFound


def turn(dia_id: str | None, text: str | None, speaker: str = "Ann", **more: Any) -> dict[str, Any]:
    return {"speaker": speaker, **({"dia_id": dia_id} if dia_id else {}), **({"text": text} if text else {}), **more}


def make_question(question: str, *evidence: str, category: int = 4) -> dict[str, Any]:
    return {"question": question, "answer": "so", "evidence": list(evidence), "category": category}


def sample(qa: list[dict[str, Any]], **sessions: list[dict[str, Any]]) -> dict[str, Any]:
    return {"sample_id": "s", "conversation": {"speaker_a": "Ann", "speaker_b": "Bo", **sessions}, "qa": qa}


SESSIONS = {
    "session_2": [turn("D2:1", "Later."), turn("D2:2", "The blue one.", "Bo")],
    "session_1": [turn("D1:1", "Hi."), turn("D1:2", "Which boat?"), turn("D1:26", "Look", blip_caption="a red boat")],
}


def read(tmp_path: Path, content: Any, name: str = "data.json") -> Collection:
    path = tmp_path / name
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return datasets.read(path)


def lines(*objects: dict[str, Any]) -> str:
    return "".join(json.dumps(one) + "\n" for one in objects)


def test_conversations_become_parts_and_sessions_become_threads(tmp_path: Path) -> None:
    whole = [
        sample([make_question("Which?", "D2:2")], **SESSIONS),
        sample([make_question("What?", "D1:1")], session_1=[turn(None, "Yes.")]),
    ]

    found = read(tmp_path, whole)

    assert [(d.part, d.thread, d.seq, d.id, d.text) for d in found.documents] == [
        ("conversation-1", "session_1", 0, "D1:1", "Ann: Hi."),
        ("conversation-1", "session_1", 1, "D1:2", "Ann: Which boat?"),
        ("conversation-1", "session_1", 2, "D1:26", "Ann: Look [picture: a red boat]"),
        ("conversation-1", "session_2", 0, "D2:1", "Ann: Later."),
        ("conversation-1", "session_2", 1, "D2:2", "Bo: The blue one."),
        ("conversation-2", "session_1", 0, "D1:1", "Ann: Yes."),
    ]
    assert [(question.part, question.relevant) for question in found.questions] == [
        ("conversation-1", {"D2:2": 1.0}),
        ("conversation-2", {"D1:1": 1.0}),
    ]


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        (["D1:2"], {"D1:2"}),
        (["D1:2", "D1:2"], {"D1:2"}),
        (["D1:2; D2:1"], {"D1:2", "D2:1"}),
        (["D1:2 D2:1,D1:1"], {"D1:2", "D2:1", "D1:1"}),
        (["D:1:26"], {"D1:26"}),
        (["D01:02"], {"D1:2"}),
        (["d1:2"], {"D1:2"}),
        ("D1:1", {"D1:1"}),
        (["D1:2", "D9:9", "D", "", None, 7], {"D1:2"}),
    ],
)
def test_only_evidence_that_names_a_turn_is_used(tmp_path: Path, evidence: Any, expected: set[str]) -> None:
    found = read(tmp_path, [sample([make_question("Which?") | {"evidence": evidence}], **SESSIONS)])

    assert set(found.questions[0].relevant) == expected


def test_category_5_and_questions_without_evidence_are_skipped(tmp_path: Path) -> None:
    without = {"question": "No evidence?", "category": 1}
    qa = [
        make_question("A?", "D1:1"),
        make_question("B?"),
        make_question("C?", "D7:7"),
        make_question("D?", "D1:1", category=5),
        without,
    ]

    found = read(tmp_path, [sample(qa, **SESSIONS)])

    assert [question.text for question in found.questions] == ["A?"]
    assert found.left_out == {"questions without evidence": 3, "questions of category 5": 1}


def test_single_conversation_is_read_like_a_list(tmp_path: Path) -> None:
    one = sample([make_question("Which?", "D1:2")], **SESSIONS)

    assert read(tmp_path, [one]).questions == read(tmp_path, json.dumps(one, indent=2)).questions


def test_a_turn_without_text_or_picture_is_left_out(tmp_path: Path) -> None:
    found = read(
        tmp_path, [sample([make_question("A?", "D1:1", "D1:2")], session_1=[turn("D1:1", " "), turn("D1:2", "Yes.")])]
    )

    assert [document.id for document in found.documents] == ["D1:2"]
    assert found.questions[0].relevant == {"D1:2": 1.0}


def test_duplicate_turn_id_resolves_to_the_first_turn(tmp_path: Path) -> None:
    found = read(
        tmp_path, [sample([make_question("A?", "D1:1")], session_1=[turn("D1:1", "One."), turn("D1:1", "Two.")])]
    )

    assert [d.text for d in found.documents if d.id in found.questions[0].relevant] == ["Ann: One."]
    assert len(found.documents) == 2


def beir(folder: Path, qrels: dict[str, str] | None = None, **files: str) -> Path:
    corpus = lines({"_id": "d1", "title": "Title", "text": "First."}, {"_id": "d2", "text": "Second."})
    queries = lines({"_id": "q1", "text": "one?"}, {"_id": "q2", "text": "two?"}, {"_id": "q3", "text": "three?"})
    (folder / "qrels").mkdir(parents=True)
    for name, text in {"corpus.jsonl": corpus, "queries.jsonl": queries, **files}.items():
        (folder / name).write_text(text)
    usual = {"test.tsv": "query-id\tcorpus-id\tscore\nq1\td1\t2\nq1\td2\t1\nq2\td1\t0\nq3\tgone\t1\n"}
    for name, text in (usual if qrels is None else qrels).items():
        (folder / "qrels" / name).write_text(text)
    return folder


def test_beir_folder_is_read_with_relevance_grades(tmp_path: Path) -> None:
    found = datasets.read(beir(tmp_path / "set"))

    assert [(d.id, d.text) for d in found.documents] == [("d1", "Title\nFirst."), ("d2", "Second.")]
    assert [(q.id, q.relevant) for q in found.questions] == [("q1", {"d1": 2.0, "d2": 1.0})]
    assert found.left_out == {"questions without evidence": 1}


def test_test_split_is_preferred(tmp_path: Path) -> None:
    splits = {"dev.tsv": "query-id\tcorpus-id\tscore\nq1\td1\t1\n", "test.tsv": "q2\td2\t1\n"}

    both = datasets.read(beir(tmp_path / "both", splits))
    one = datasets.read(beir(tmp_path / "one", {"dev.tsv": splits["dev.tsv"]}))

    assert [q.id for q in both.questions] == ["q2"]
    assert [q.id for q in one.questions] == ["q1"]


def test_question_in_the_corpus_is_not_its_own_hit(tmp_path: Path) -> None:
    corpus = lines(
        {"_id": "q1", "text": "one?"}, {"_id": "q2", "text": "Another text."}, {"_id": "d1", "text": "First."}
    )
    qrels = {"test.tsv": "q1\td1\t1\nq2\td1\t1\n"}

    found = datasets.read(beir(tmp_path / "set", qrels, **{"corpus.jsonl": corpus}))

    assert [question.without for question in found.questions] == ["q1", None]


def test_jsonl_answers_form_the_corpus(tmp_path: Path) -> None:
    content = lines({"query": "one?", "relevant": "First."}, {"query": "two?", "relevant": ["Second.", "First."]})

    found = read(tmp_path, content, "data.jsonl")

    assert [document.text for document in found.documents] == ["First.", "Second."]
    assert [len(question.relevant) for question in found.questions] == [1, 2]


def test_jsonl_references_documents_by_id_or_exact_text(tmp_path: Path) -> None:
    content = lines(
        {"query": "one?", "relevant": "a"},
        {"id": "a", "text": "First."},
        {"id": 7, "content": "Seventh.", "tags": []},
        {"text": "Nobody asks for this."},
        {"query": "two?", "relevant": ["First.", 7], "lang": "en"},
    )

    found = read(tmp_path, content, "data.jsonl")

    assert [document.id for document in found.documents] == ["a", "7", "line 4"]
    assert [question.relevant for question in found.questions] == [{"a": 1.0}, {"a": 1.0, "7": 1.0}]


def test_identical_documents_are_deduplicated(tmp_path: Path) -> None:
    content = lines(
        {"id": "a", "text": "Same."}, {"id": "b", "text": "Same."}, {"id": "c", "text": "Other."},
        {"query": "which?", "relevant": ["b", "a"]},
    )  # fmt: skip

    found = read(tmp_path, content, "data.jsonl")

    assert [document.id for document in found.documents] == ["a", "c"]
    assert found.questions[0].relevant == {"a": 1.0}
    assert found.left_out == {"documents repeated": 1}


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ("", "line 1: expected JSON"),
        ("once upon a time", "line 1: expected JSON"),
        ('[{"conversation": {}},\n{"conversation": \n', "line 3: invalid JSON"),
        ("[]", "line 1: expected a list of conversations"),
        ('{"query": "a", "relevant": "b"}\n{"query": \n', "line 2: invalid JSON"),
        ('{"query": "a", "relevant": "b"}\n7\n', "line 2: expected a JSON object"),
        ('{"query": "a", "relevant": "b"}\n\n{"question": "c"}\n', "line 3: expected"),
        ('{"query": " ", "relevant": "b"}\n', "line 1: `query` must be a non-empty string"),
        ('{"query": "a"}\n', "line 1: `relevant` must be a string or a list"),
        ('{"query": "a", "relevant": [["b"]]}\n', "line 1: `relevant` must be a string or a list"),
        ('{"id": "x", "text": "b"}\n{"query": "a", "relevant": "y"}\n', "line 2: `relevant` refers to 'y'"),
        ('{"id": "x", "text": "b"}\n{"id": "x", "text": "c"}\n', "line 2: duplicate id 'x'"),
        ('{"id": "x", "text": 8}\n', "line 1: `text` and `id` must be strings"),
        ('{"query": "a", "relevant": []}\n', "no question has a relevant document"),
        ('{"query": "\\ud800", "relevant": "b"}\n', "line 1: invalid JSON"),
        ('{"id": "x", "text": "b"}\n', "no question has a relevant document"),
        (json.dumps([sample([], session_1={"a": 1})]), "sample 1, session_1: expected a list of turns"),  # type: ignore[arg-type]
        (json.dumps([sample([], session_1=["hi"])]), "sample 1, session_1, turn 1: expected an object"),  # type: ignore[list-item]
        (json.dumps([sample(["why?"], **SESSIONS)]), "sample 1, question 1"),  # type: ignore[list-item]
        (json.dumps([sample([], **SESSIONS), 5]), "sample 2: expected an object with"),
        (json.dumps([sample([], **SESSIONS)]), "no question has a relevant document"),
        ("[" * 100_000, "nested too deeply"),
    ],
)
def test_invalid_file_is_refused_with_location_and_reason(tmp_path: Path, content: str, expected: str) -> None:
    with pytest.raises(Invalid) as refused:
        read(tmp_path, content)

    assert expected in refused.value.message


@pytest.mark.parametrize(
    ("files", "qrels", "expected"),
    [
        ({"corpus.jsonl": '{"title": "a"}\n'}, None, "corpus.jsonl line 1: `_id` is missing"),
        ({"queries.jsonl": '{"_id": "q1", "text": "a"\n'}, None, "queries.jsonl line 1: invalid JSON"),
        ({}, {}, "the folder has no .tsv file"),
        ({}, {"test.tsv": "q1 d1 1\n"}, "test.tsv line 1: expected tab-separated query-id"),
        ({}, {"test.tsv": "q1\td1\tmuch\n"}, "test.tsv line 1: expected tab-separated query-id"),
        ({}, {"test.tsv": "q1\td1\tnan\n"}, "test.tsv line 1: expected tab-separated query-id"),
        ({}, {"test.tsv": "q1\tgone\t1\n"}, "no question has a relevant document"),
    ],
)
def test_invalid_folder_is_refused_with_location_and_reason(
    tmp_path: Path, files: dict[str, str], qrels: dict[str, str] | None, expected: str
) -> None:
    with pytest.raises(Invalid) as refused:
        datasets.read(beir(tmp_path / "set", qrels, **files))

    assert expected in refused.value.message


def test_missing_dataset_is_reported(tmp_path: Path) -> None:
    with pytest.raises(NotFound):
        datasets.read(tmp_path / "none.json")
    with pytest.raises(Invalid, match=r"has no corpus\.jsonl"):
        datasets.read(tmp_path)


def test_oversized_file_is_not_read(tmp_path: Path) -> None:
    large = tmp_path / "large.jsonl"
    with large.open("wb") as file:
        file.truncate(limits.BENCH_DATA_BYTES_MAX + 1)

    with pytest.raises(Invalid, match="the file is too large"):
        datasets.read(large)


ODD = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(
        ["conversation", "qa", "session_1", "text", "dia_id", "speaker", "question", "evidence", "category", "query", "relevant", "id"]
    ), inner, max_size=5),
    max_leaves=12,
)  # fmt: skip


@given(value=ODD)
def test_any_json_is_read_or_refused(tmp_path_factory: pytest.TempPathFactory, value: Any) -> None:
    try:
        found = read(tmp_path_factory.mktemp("odd"), value)
    except Invalid:
        return
    known = {(document.part, document.id) for document in found.documents}
    assert all((question.part, name) in known for question in found.questions for name in question.relevant)


def test_bundled_dialogues_reference_existing_turns() -> None:
    found = next(iter(suite.read_bundled_sets()))

    assert found.left_out == {"questions of category 5": 3}
    assert len({document.part for document in found.documents}) == 13
    assert len(found.questions) == 290


def test_function_text_does_not_contain_its_question() -> None:
    found = suite.read_docstrings()

    texts = {document.id: document.text for document in found.documents}

    assert len(found.questions) > 300
    assert [
        q.id for q in found.questions if collapse_spaces([q.text]) in collapse_spaces(texts[q.id].splitlines())
    ] == []


def collapse_spaces(parts: Sequence[str]) -> str:
    return " ".join(" ".join(parts).split())
