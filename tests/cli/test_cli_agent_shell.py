"""A command in an agent's shell is no maintainer's, and still manages its user's own memory."""

import json
from pathlib import Path

import pytest
from tests.cli.test_cli_project_documents import Company
from tests.cli.test_cli_project_documents import company as company  # noqa: PLC0414 - a fixture
from tests.cli.test_cli_review import list_items, run
from tests.cli.test_cli_reviewed_files import join_as_maintainer, list_facts, require_review

from cortex.base.system.agent_shell import CLIENT_BY_VARIABLE
from nodes import run_server

TEXT = "Refunds need the approval of a second person"
PROPOSED = ["proposed, not admitted"]
ACCEPT_ALL = ("review", "--kind", "unconfirmed", "--decide", "accept", "--yes")


def store() -> dict:
    fact_id = run("store", TEXT, "--ids").split()[0]
    return json.loads(run("show", fact_id, "--json"))


@pytest.mark.parametrize(("variable", "client"), CLIENT_BY_VARIABLE.items())
def test_owners_agent_only_proposes(monkeypatch: pytest.MonkeyPatch, variable: str, client: str) -> None:
    run("init")
    run("project", "set", "here", "--admit", "reviewed", "--yes")
    monkeypatch.setenv(variable, "1")

    fact = store()

    assert fact["actor"].startswith(f"{client}@")
    assert fact["caveats"] == PROPOSED
    assert "A person has to confirm it" in run(*ACCEPT_ALL)
    assert "only a maintainer" in run("project", "set", "here", "--admit", "open", "--yes", code=1)
    monkeypatch.delenv(variable)
    assert "Admitted" in run(*ACCEPT_ALL)


@pytest.mark.parametrize("route", ["url", "local server"])
def test_server_takes_no_agent_for_its_admin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, route: str) -> None:
    with run_server(tmp_path) as node:
        monkeypatch.setenv("CORTEX_AGENT", "tester")
        if route == "url":
            monkeypatch.setenv("CORTEX_URL", node.url)
            monkeypatch.setenv("CORTEX_KEY", node.key)
        else:
            monkeypatch.setenv("HOME", str(node.db.parents[1]))
            monkeypatch.setenv("USERPROFILE", str(node.db.parents[1]))
        run("project", "set", "here", "--admit", "reviewed", "--yes")
        monkeypatch.setenv("CLAUDECODE", "1")

        fact = store()

    assert fact["actor"] == "tester"
    assert fact["caveats"] == PROPOSED


def test_agent_in_a_maintainers_clone_only_proposes(company: Company) -> None:
    require_review(company)
    dee = join_as_maintainer(company)
    dee.variables = {"CLAUDECODE": "1"}

    fact = dee.ask("store", TEXT)
    dee.run(*ACCEPT_ALL)

    assert fact["actor"].startswith("claude-code@")
    assert list_facts(company) == [(TEXT, PROPOSED)]
    dee.variables = {}
    dee.run(*ACCEPT_ALL)
    assert list_facts(company) == [(TEXT, [])]


def test_agent_still_manages_an_unreviewed_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLAUDECODE", "1")
    Path("notes.md").write_text("- Parcels to Malta take nine days\n")

    fact = store()
    run("import", "notes.md")
    run("review", "--kind", "new", "--decide", "keep", "--yes")

    assert fact["caveats"] == []
    assert list_items("--kind", "new") == []
    assert "Undid" in run("review", "--undo")


def test_script_keeps_the_agent_that_it_names(monkeypatch: pytest.MonkeyPatch) -> None:
    run("agent", "add", "auditor")
    run("project", "set", "here", "--admit", "reviewed", "--yes")
    monkeypatch.setenv("CLAUDECODE", "1")

    vote = json.loads(run("vote", store()["id"], "+1", "--agent", "auditor", "--json"))

    assert vote["agent"] == "auditor"
    assert vote["weight"] > 0
