"""A repository's file opens an existing project of another folder only with the user's consent."""

import json
import subprocess
from pathlib import Path

import pytest

import cortex
import forked
from cortex.cli.main import main
from cortex.errors import Forbidden
from hook_timeouts import PATIENT_CORTEX


def create_repository(root: Path, remote: str) -> Path:
    subprocess.run(["git", "init", "-q", root], check=True)
    subprocess.run(["git", "-C", root, "remote", "add", "origin", remote], check=True)
    (root / ".cortex.toml").write_text('project = "billing"\n')
    return root


@pytest.fixture(autouse=True)
def empty_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)


@pytest.mark.parametrize("by_file", [False, True])
def test_naming_an_empty_project_does_not_reserve_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, by_file: bool
) -> None:
    monkeypatch.chdir(stranger := create_repository(tmp_path / "stranger", "https://other.example/x/y.git"))
    main(["search", "invoices"])
    monkeypatch.chdir(create_repository(tmp_path / "own", "https://example.org/acme/billing.git"))
    if by_file:
        assert main(["config", "allow"]) == 0
    else:
        Path(".cortex.toml").unlink()
    assert main(["store", "Invoices are sent on Mondays.", *([] if by_file else ["--project", "billing"])]) == 0

    monkeypatch.chdir(stranger)
    with pytest.raises(Forbidden), cortex.open():
        pass


def test_hook_and_mcp_server_explain_how_to_consent(tmp_path: Path) -> None:
    assert main(["store", "Invoices are sent on Mondays.", "--project", "billing"]) == 0
    stranger = create_repository(tmp_path / "stranger", "https://other.example/x/y.git")
    event = json.dumps({"session_id": "1", "cwd": str(stranger)})

    for words in (["hook", "claude-code", "SessionStart"], ["mcp", "start"]):
        command = [*PATIENT_CORTEX, *words]
        done = forked.run(command, cwd=stranger, input=event, capture_output=True, text=True, check=False)
        assert "cortex config allow" in (done.stdout if words[0] == "hook" else done.stderr)
        assert "Mondays" not in done.stdout


def test_only_an_unrelated_repository_needs_consent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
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
