"""One person with two clients reaches `verified` by `install` and `review`. Hooks and MCP servers are real processes."""

import json
import subprocess
import sys
from pathlib import Path

import forked
from cortex import verify
from cortex.bench.month.client import SimulatedClient
from cortex.bench.month.processes import SimulatedUser
from cortex.integrations.clients import get_agent_name

ECHOED = "The staging database is reset every Sunday"
CONFIRMED = "Invoices are sent on the 3rd of each month"


def test_independent_store_and_keep_verify_a_fact_but_an_echo_does_not(tmp_path: Path) -> None:
    user = SimulatedUser(tmp_path / "home", forks=False)
    work = tmp_path / "billing"
    user.env |= {"CORTEX_EMBEDDER_KIND": "none", "LOGNAME": "ana"}
    user.home.mkdir()
    (work / ".git").mkdir(parents=True)

    def run(*words: str) -> str:
        return forked.check_output(
            [sys.executable, "-m", "cortex", *words], cwd=work, env=user.env, stdin=subprocess.DEVNULL, text=True
        )

    installed = run("install", "--client", "claude-code", "--client", "codex", "--hooks", "--json")
    assert [client["trust"] for client in json.loads(installed)["installed"]] == ["standard", "standard"]

    claude = SimulatedClient(user, "claude-code", work)
    try:
        claude.call_tool("cortex_store", {"content": ECHOED})
        codex = SimulatedClient(user, "codex", work)
        try:
            claude.call_tool("cortex_store", {"content": CONFIRMED})
            echo, _ = codex.call_tool("cortex_store", {"content": ECHOED})
            confirmation, _ = codex.call_tool("cortex_store", {"content": CONFIRMED})
        finally:
            codex.stop_server()
    finally:
        claude.stop_server()
    assert ECHOED in codex.briefing
    assert CONFIRMED not in codex.briefing
    assert echo.startswith("Already known; nothing changed.")
    assert "confirms" not in echo
    assert confirmation.startswith("Already known. [")
    assert "Your store confirms it independently" in confirmation

    items = {item["facts"][0]["fact"]["content"]: item for item in json.loads(run("review", "--json"))["items"]}
    decided = json.loads(run("review", items[ECHOED]["id"], items[CONFIRMED]["id"], "--decide", "keep", "--json"))
    assert any("you are now trusted" in note for note in decided["notes"])

    tallies = {text: json.loads(run("votes", item["facts"][0]["fact"]["id"], "--json")) for text, item in items.items()}
    assert tallies[ECHOED]["verdict"] == "none"
    assert [vote["agent"] for vote in tallies[ECHOED]["votes"]] == ["ana"]
    assert tallies[CONFIRMED]["verdict"] == "verified"
    assert {vote["agent"]: vote["level"] for vote in tallies[CONFIRMED]["votes"]} == {
        "ana": "trusted",
        get_agent_name("claude-code"): "standard",
        get_agent_name("codex"): "standard",
    }

    assert "chain valid (4 votes" in run("vote-ledger", "verify")
    trust = tmp_path / "trust.txt"
    export = tmp_path / "votes.json"
    trust.write_text("\n".join(json.loads(run("vote-ledger", "checkpoint", "--json"))["trust"]) + "\n")
    run("vote-ledger", "export", str(export))
    outsider = [sys.executable, "-I", verify.__file__, str(export), "--trust", str(trust), "--verdicts"]
    assert '"verified"' in subprocess.run(outsider, capture_output=True, text=True, check=True).stdout
