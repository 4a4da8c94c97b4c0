"""`cortex benchmark notes --questions`: the file of questions, and runs on a small repository."""

import json
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import forked
from cortex.bench import suites
from cortex.bench.notes.suite import QUESTIONS_MAX, NoteQuestion, read_questions
from cortex.bench.steps import Options
from cortex.errors import Invalid
from embedding_server import Server, vectors
from local_model import MODELS, needs_model

NOTE = "docs/adr/0001-invoices.md"
LESSON = 'Invoice totals are rounded with **"half even"**\nrounding, because the ledger export rejects other totals.'
NEEDED = {
    "prompt": "How are invoice totals rounded for the ledger export?",
    "file": NOTE,
    "answer": '"half even" round',
}
ORDINARY = {"prompt": "Tell me a joke about crème brûlée"}


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A repository with a decision record, and a rule file of which the import refuses one section."""
    folder = tmp_path / "clone"
    (folder / NOTE).parent.mkdir(parents=True)
    (folder / NOTE).write_text(f"# Round invoice totals\n\n## Status\n\nAccepted\n\n## Decision\n\n{LESSON}\n")
    token = "ghp_" + "abcdefghijklmnopqrstuvwxyzABCDEFGH12"
    (folder / "AGENTS.md").write_text(f"## Pets\n\nThe office cat eats at noon.\n\n## Access\n\nLog in with {token}.\n")
    (folder / "CLAUDE.md").write_text("Claude Code reads this file itself.\n")
    git = ["git", "-C", str(folder), "-c", "user.name=Ana", "-c", "user.email=ana@example.com"]
    for arguments in (["init", "-q"], ["add", "."], ["commit", "-qm", "Add the notes"]):
        subprocess.run([*git, *arguments], check=True)
    return folder


def write_questions(folder: Path, content: object) -> Path:
    path = folder / "questions.json"
    path.write_text(json.dumps(content))
    return path


def run_suite(clone: Path, questions: object, **env: str) -> tuple[int, dict[str, Any]]:
    """Return the exit code, and the figures by name. The results file is next to the clone."""
    command = [sys.executable, "-m", "cortex", "benchmark", "notes", "--json", "--data", str(clone)]
    command += ["--questions", str(write_questions(clone.parent, questions)), "--results", "results.jsonl"]
    done = forked.run(command, capture_output=True, check=False, cwd=clone.parent, env=os.environ | env)
    assert done.stdout, done.stderr
    return done.returncode, {figure["name"]: figure for figure in json.loads(done.stdout)["figures"]}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_all_file_formats_are_read(tmp_path: Path, encoding: str) -> None:
    items = [NEEDED | {"comment": None}, ORDINARY]
    lines = "\r\n\r\n".join(json.dumps(item, ensure_ascii=False) for item in items)
    for text in (json.dumps({"questions": items, "commit": "HEAD"}, indent=1), json.dumps(items), lines):
        (tmp_path / "questions").write_bytes(text.encode(encoding))
        assert read_questions(tmp_path / "questions").questions == [NoteQuestion(**NEEDED), NoteQuestion(**ORDINARY)]


@pytest.mark.parametrize(
    ("content", "fault"),
    [
        (b" \n", "has no questions"),
        (b'{"prompt": "a"}\n{"prompt": }', "line 2"),
        (b'[{"question": "a"}]', "has no field 'question'"),
        (b'{"prompt": "a", "answers": "b"}', "has no field 'answers'; did you mean answer"),
        (b'{"questions": [{"prompt": "a"}], "commits": "b"}', "has no field 'commits'; did you mean commit"),
        (b'{"question": [{"prompt": "a"}]}', "has no field 'question'; did you mean questions"),
        (b'{"prompt": "a", "answer": 7}', "answer"),
        (b'{"prompt": "caf\xe9"}', "invalid questions"),
        (b'{"prompt": "a"}\n' * (QUESTIONS_MAX + 1), "more than 1,000 questions"),
    ],
    ids=["empty", "syntax", "field", "optional", "outer", "list", "type", "encoding", "limit"],
)
def test_malformed_file_is_refused(tmp_path: Path, content: bytes, fault: str) -> None:
    (tmp_path / "questions").write_bytes(content)
    with pytest.raises(Invalid, match=fault):
        read_questions(tmp_path / "questions")


def test_answer_matches_its_escaped_quotation() -> None:
    question = NoteQuestion("How?", answer=["never said", 'Wrap `<Row>` in "a form"'])
    assert question.is_answered_by(r'- [1a2b3c4d] "wrap **&lt;Row>**\nin \"a form\""')
    assert not question.is_answered_by("wrap <Row> in a table")


@pytest.mark.parametrize(
    ("content", "fault"),
    [
        ([ORDINARY, NEEDED | {"answer": "Ledger"}], "question 2 .* the answer is in the prompt"),
        ([NEEDED | {"answer": ["half even", "half up"]}], "'half up' is not in docs"),
        ([NEEDED | {"answer": "**"}], "the answer is empty"),
        ([NEEDED | {"folder": ".."}], "folder '..' is not in the repository"),
        ([NEEDED | {"file": __file__}], "file .* is not in the repository"),
        ({"commit": "0" * 40, "questions": [NEEDED]}, "unknown commit"),
    ],
)
def test_unfair_question_is_refused(clone: Path, content: object, fault: str) -> None:
    questions = write_questions(clone.parent, content)
    with pytest.raises(Invalid, match=fault):
        suites.run(Options(suite="notes", data=str(clone), questions=str(questions)))


@pytest.mark.parametrize("kind", ["none", pytest.param("local", marks=needs_model)])
def test_command_scores_delivery(clone: Path, kind: str) -> None:
    unknown = {"prompt": "Which port does staging use?", "folder": "docs", "answer": "8443"}
    before = sorted(clone.rglob("*"))
    env = {"CORTEX_EMBEDDER_KIND": kind, "CORTEX_EMBEDDER_FOLDER": str(MODELS)}
    code, figures = run_suite(clone, [NEEDED, unknown, ORDINARY], **env)
    assert code == 0
    counts = {name: (figure["count"], figure["samples"]) for name, figure in figures.items()}
    assert counts["needed prompts: answered"] == (1, 2)
    assert counts["ordinary prompts: got anything"] == (0, 1)
    assert "refused AGENTS.md, line 5" in figures["import"]["note"]
    assert ("without" in figures["questions"]["note"]) == (kind == "none")
    rows = [json.loads(line) for line in (clone.parent / "results.jsonl").read_bytes().splitlines()]
    assert "half even" in rows[0][{"briefing": "briefing", "hook": "added"}[rows[0]["verdict"]]]
    assert [row["verdict"] for row in rows[1:]] == ["missed", "silent"]
    assert "reads this file itself" not in rows[0]["briefing"]
    assert sorted(clone.rglob("*")) == before


def test_pointer_counts_if_its_file_has_the_answer(clone: Path) -> None:
    symptom = "The nightly export dies with MySQL server has gone away, and the operators have to start it again. " * 3
    history = "".join(f"- Shelf {number} was dusted.\n" for number in range(60))
    name = "learnings/known bugs.md"
    (clone / name).parent.mkdir()
    (clone / name).write_text(
        f"# Bugs\n\n## Export\n\n{symptom}\n\nSet pool_recycle.\n\n## Log\n\n{history}\nAsk Marisol.\n"
    )
    git = ["git", "-C", str(clone), "-c", "user.name=Ana", "-c", "user.email=ana@example.com"]
    subprocess.run([*git, "add", "."], check=True)
    subprocess.run([*git, "commit", "-qm", "Add a lesson"], check=True)
    prompt = "the nightly export dies: MySQL server has gone away"
    needed = [{"prompt": prompt, "answer": answer} for answer in ("pool_recycle", "Marisol", "8443")]

    code, figures = run_suite(clone, [*needed, {"prompt": prompt}, ORDINARY], CORTEX_EMBEDDER_KIND="none")

    assert code == 0
    rows = [json.loads(line) for line in (clone.parent / "results.jsonl").read_bytes().splitlines()]
    assert [row["verdict"] for row in rows] == ["pointer", "pointer", "missed", "disturbed", "silent"]
    counts = {name: (figure["count"], figure["samples"]) for name, figure in figures.items()}
    assert counts["needed prompts: answer or pointer"] == (2, 3)
    assert counts["needed prompts: answer within 40 lines"] == (1, 3)
    assert counts["needed prompts: answered"] == (0, 3)
    assert figures["added to an ordinary prompt: mean"]["value"] == pytest.approx(len(rows[3]["added"]) / 8, abs=0.1)


def test_answer_is_located_across_a_line_break() -> None:
    question = NoteQuestion("How?", answer="half even")
    text = "# Totals\n\nRound half\neven.\n\n# Taxes\n\nRound late.\n\nAlways **half even**."

    assert question.locate_answers(text) == [3, 10]


def test_missing_model_fails_the_run(clone: Path) -> None:
    code, figures = run_suite(clone, [NEEDED], CORTEX_EMBEDDER_KIND="local", CORTEX_EMBEDDER_FOLDER=str(clone / "none"))
    assert code == 1
    assert "cortex model pull" in figures["delivery"]["note"]
    assert not (clone.parent / "results.jsonl").exists()


def test_failing_hook_fails_the_run(clone: Path) -> None:
    with closing(Server()) as server:
        server.reply = lambda body: (500, b"") if "How are" in str(body) else vectors(body)
        env = {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": server.url, "CORTEX_EMBEDDER_MODEL": "m"}
        code, figures = run_suite(clone, [NEEDED], **env)
    assert code == 1
    assert "a hook failed 5 times" in figures["delivery"]["note"]


def test_older_commit_is_measured_without_later_notes(clone: Path) -> None:
    git = ["git", "-C", str(clone), "-c", "user.name=Ana", "-c", "user.email=ana@example.com"]
    (clone / "docs/lessons.md").write_text("The staging server listens on port 8443.\n")
    subprocess.run([*git, "add", "."], check=True)
    subprocess.run([*git, "commit", "-qm", "Add a lesson"], check=True)
    later = {"prompt": "Which port does the staging server listen on?", "answer": "8443"}

    code, figures = run_suite(clone, {"commit": "HEAD~1", "questions": [later]}, CORTEX_EMBEDDER_KIND="none")

    assert code == 0
    assert figures["needed prompts: answered"]["count"] == 0
