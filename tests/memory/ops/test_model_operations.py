"""`cortex model`: downloading the local model and reporting its status, without a database."""

from pathlib import Path

import pytest
from tests.cli import argv
from tests.local_model import FOLDER, MODELS, needs_model

from cortex.memory.embed import model_files


@pytest.fixture
def models(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder for models, and nothing else of this machine."""
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(tmp_path / "models"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "models"


@needs_model
def test_pulled_model_is_installed_and_works(models: Path) -> None:
    pulled = argv.run(["--json", "model", "pull", "--from", str(FOLDER)]).body

    status = argv.run(["--json", "model", "status"]).body
    assert pulled["name"] == model_files.VERSION
    assert pulled["origin"] == str(FOLDER)
    assert status["state"] == "whole"
    assert status["ready"] is True
    assert status["reason"] is None
    assert str(models / model_files.VERSION) == status["folder"] == pulled["folder"]
    assert not (models.parent / "home").exists()


@needs_model
def test_second_pull_reuses_the_installed_model(models: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))

    assert argv.run(["--json", "model", "pull"]).body["origin"] == "there already"


def test_status_without_a_model_suggests_pull(models: Path) -> None:
    status = argv.run(["--json", "model", "status"]).body

    assert status["state"] == "missing"
    assert status["bytes"] == 0
    assert status["ready"] is False
    assert "get it with `cortex model pull`" in status["reason"]


def test_a_file_that_is_no_model_is_refused(models: Path) -> None:
    (models.parent / "x.whl").write_bytes(b"PK nothing")

    assert argv.run(["--json", "model", "pull", "--from", str(models.parent / "x.whl")]).error_kind == "corrupt"


def test_status_reports_the_configured_embedder(models: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "http")
    monkeypatch.setenv("CORTEX_EMBEDDER_URL", "http://127.0.0.1:9/v1/embeddings")
    monkeypatch.setenv("CORTEX_EMBEDDER_MODEL", "small")
    monkeypatch.setenv("CORTEX_EMBEDDER_KEY", "sk-secret")
    monkeypatch.setenv("no_proxy", "*")

    answer = argv.run(["--json", "model", "status"])

    assert tuple(answer.body[name] for name in ("kind", "embedder", "ready")) == ("http", "small", False)
    assert "cannot be reached" in answer.body["reason"]
    assert "sk-secret" not in str(answer)


def test_config_show_hides_the_api_key(models: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KEY", "sk-secret")

    code, out, err = argv.drive(["config", "show"])

    assert code == 0
    assert b"(set, not shown)" in out
    assert b"sk-secret" not in out + err
