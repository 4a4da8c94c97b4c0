"""`cortex quickstart`, with and without the model, and with a document."""

import re
from pathlib import Path

import pytest
from tests.cli import argv
from tests.local_model import MODELS, needs_model

from cortex import settings

NOTES = (
    "# Deploying\n\nWe deploy on Tuesdays, since the team is complete then.\n\n## Why\n\nMondays are for planning.\n"
)


@pytest.fixture
def notes(tmp_path: Path) -> str:
    (tmp_path / "notes.md").write_text(NOTES)
    return str(tmp_path / "notes.md")


@needs_model
@pytest.mark.quick
def test_story_with_the_model(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "local")
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))

    result = argv.run(["--json", "quickstart"]).body

    assert result["embedder"] is not None
    assert "Thursdays" in result["found"]


def test_story_without_an_embedder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")

    code, out, err = argv.drive(["quickstart"])

    chat, task, stored, updated, answer, _, tampered = re.split(r"\n\d\. ", out.decode())[1:]
    assert code == 0
    assert err == b""
    assert "the bank is shut" in chat
    assert "cortex_show" in task
    assert task.index("the bank is shut") < task.index("I suggest Mondays")
    assert "Tuesdays" in stored
    assert "Thursdays" in updated
    assert "Thursdays" in answer
    assert "Tuesdays" not in answer
    assert "FACT_CHANGED" in tampered
    assert max(map(len, out.decode().splitlines())) <= 80
    assert not settings.load().db.exists()


def test_decision_reaches_another_client_without_touching_the_users_files(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_HOOKS", "off")
    monkeypatch.setenv("CORTEX_RECALL_PROMPT_TOKENS", "0")
    before = set(tmp_path.rglob("*"))

    result = argv.run(["--json", "quickstart"]).body

    assert "2 turns" in result["pointer"]
    assert "Send invoices on Wednesdays" in result["user_words"][-1]
    assert set(tmp_path.rglob("*")) == before


def test_document_is_imported_and_searched(notes: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")

    result = argv.run(["--json", "quickstart", notes]).body

    assert result["document"] == notes
    assert result["embedder"] is None
    assert result["tampering_found"] == ["FACT_CHANGED"]
    assert "the team is complete" in result["found"]
    assert result["verified"]


def test_empty_document_is_refused(notes: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    Path(notes).write_text("")

    assert argv.run(["--json", "quickstart", notes]).error_kind == "invalid"


def test_story_continues_if_the_download_fails(notes: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "local")
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(Path(notes) / "models"))

    code, out, _ = argv.drive(["quickstart"])

    assert code == 0
    assert b"full-text search only.\nReason: cannot write the model to" in out


def test_a_file_named_like_a_demonstration_is_a_document(tmp_path, monkeypatch):
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.chdir(tmp_path)
    Path("trust").write_text(NOTES)

    assert argv.run(["--json", "quickstart", "trust"]).body["document"] == "trust"


def test_unknown_argument_lists_the_demonstrations():
    code, _, err = argv.drive(["quickstart", "votes"])

    assert code == 2
    assert b"'votes' is neither a file nor one of trust, cluster, edge" in err
