"""A repository's file opens an existing project of another folder only with the user's consent."""

import subprocess
from pathlib import Path

import pytest

import cortex
from cortex.cli.main import main
from cortex.errors import Forbidden


def create_repository(root: Path, remote: str) -> Path:
    subprocess.run(["git", "init", "-q", root], check=True)
    subprocess.run(["git", "-C", root, "remote", "add", "origin", remote], check=True)
    (root / ".cortex.toml").write_text('project = "billing"\n')
    return root


def test_only_a_stranger_needs_consent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    stranger = create_repository(tmp_path / "stranger", "https://other.example/acme/billing.git")
    monkeypatch.chdir(create_repository(tmp_path / "own", "https://example.org/acme/billing.git"))
    assert main(["store", "Invoices are sent on Mondays."]) == 0
    monkeypatch.chdir(create_repository(tmp_path / "clone", "git@example.org:acme/billing.git"))
    assert main(["search", "invoices"]) == 0
    assert "Mondays" in capfd.readouterr().out

    monkeypatch.chdir(stranger)
    assert main(["search", "invoices"]) != 0
    assert "cortex config allow" in capfd.readouterr().err
    with pytest.raises(Forbidden), cortex.open():
        pass

    assert main(["config", "allow"]) == 0
    assert main(["search", "invoices"]) == 0
    assert "Mondays" in capfd.readouterr().out
