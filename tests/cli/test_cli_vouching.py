"""`cortex install` and the review vouch for a client."""

from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from cortex.integrations.clients import get_agent_name

CODEX = get_agent_name("codex")
INSTALL = ["install", "--client", "codex", "--json"]


def levels() -> dict[str, str]:
    return {agent["name"]: agent["level"] for agent in run(["agent", "list", "--json"]).body["agents"]}


@pytest.mark.parametrize("scope", ["user", "project"])
def test_install_raises_client_trust_unless_it_was_lowered(scope: str) -> None:
    install = [*INSTALL, "--scope", scope]
    run(["vote", run(["store", "Backups run at night", "--json"]).body["id"], "+1", "--agent", CODEX, "--json"])
    assert run([*install, "--dry-run"]).body["trust"] is None
    assert levels() == {CODEX: "untrusted"}
    assert run(install).body["trust"] == "standard"
    run(["agent", "trust", CODEX, "untrusted", "--json"])
    assert run(install).body["trust"] == "untrusted"
    assert levels() == {CODEX: "untrusted"}


def test_review_vouches_for_a_client_installed_without_the_admin_key(home: Path) -> None:
    run(["store", "Backups run at night", "--json"])
    run(["vote-ledger", "init", "--json"])
    keys = home / ".cortex" / "admin"
    away = keys.rename(home / "away")
    assert run(INSTALL).body["trust"] == "untrusted"
    code, out, err = drive(INSTALL[:-1])
    assert code == 0
    assert b"its votes do not count" in out
    assert b"could not vouch" in err

    away.rename(keys)
    run(["store", "The office is closed on Fridays", "--json"])
    item = run(["review", "--json"]).body["items"][0]["id"]
    decided = run(["review", item, "--decide", "keep", "--json"])
    assert f"{CODEX}, which you installed, now votes as a standard agent" in decided.body["notes"]
    assert levels()[CODEX] == "standard"
