"""Commands, MCP and programs while the server refuses, hangs or rejects the API key."""

import json
import os
from pathlib import Path
from unittest import mock

import pytest
from tests.cli.argv import drive, run
from tests.hooks.homes import Home
from tests.hooks.teams import FAULTS, TEAM_FACT, Team

import cortex
from cortex.client import client
from cortex.errors import Unauthenticated
from sampling import sample_product

PRIVATE = "My invoices go to the sandbox in `src/sandbox.py`."
READS = (
    "search invoices",
    "recall",
    "recall invoices",
    "list",
    "list --all-projects",
    "search invoices --all-projects",
)
OTHER_READS = ("project list", "episode list", "pattern list", "audit", "list --stale")


@pytest.fixture(params=["url", "connection"])
def private_id(home: Home, team: Team, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch):
    """Become the server's client, and store a private fact."""
    if request.param == "url":
        home.environ |= {"CORTEX_URL": team.url, "CORTEX_KEY": team.key.secret}
    else:
        home.store("The garden's invoices are paid.", project="garden")
        home.store("The local copy of the invoices is hidden.")
        home.bind(team.url, team.key.secret)
    monkeypatch.chdir(home.work)
    monkeypatch.setattr(client, "_paused_until", {})
    with mock.patch.dict(os.environ, home.environ, clear=True):
        yield run(["store", PRIVATE, "--private", "--json"]).body["id"]


@pytest.fixture(params=FAULTS)
def fault(private_id: str, team: Team, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    team.fail(request.param)
    if request.param == "hang":
        monkeypatch.setattr(client, "CLIENT_READ_SILENCE_SECONDS", 0.05)
    return request.param


@pytest.mark.parametrize(("fault", "private_id"), sample_product(FAULTS, ["url", "connection"]), indirect=True)
def test_reads_answer_locally_and_say_so(fault: str, team: Team) -> None:
    for command in (*READS, *OTHER_READS):
        code, out, err = drive(command.split())
        assert code == 1, command
        assert b"is incomplete" in out + err, (command, err)
        assert (b"sandbox" in out) or command in OTHER_READS, command
        assert b"local copy" not in out, command
        assert run([*command.split(), "--json"]).body["incomplete"], command
    assert run(["entities", "--json"]).body["partial"]
    if fault == "hang":
        assert team.connections <= 2  # the first request and its health check


@pytest.mark.parametrize(("fault", "private_id"), sample_product(FAULTS, ["connection", "url"]), indirect=True)
def test_private_facts_stay_usable(fault: str, private_id: str) -> None:
    short = private_id[-8:]
    for command in (
        ["show", short],
        ["show", private_id[:13]],
        ["history", short],
        ["store", "I keep notes in Vim.", "--private"],
        ["revise", short, "My invoices go nowhere."],
        ["forget", short, "--yes"],
    ):
        code, out, err = drive(command)
        assert code == 0, (command, out, err)
    assert run(["store", "A shared fact.", "--json"]).error_kind in ("unavailable", "unauthenticated")
    assert [fact["content"] for fact in run(["list", "--json"]).body["facts"]] == ["I keep notes in Vim."]


@pytest.mark.parametrize("private_id", ["connection"], indirect=True)
def test_rejected_key_names_the_remedy(private_id: str, team: Team) -> None:
    team.fail("revoke")

    _, out, err = drive(["search", "invoices", "--all-projects"])

    assert b"garden" in out
    assert f"cortex connect {team.url}".encode() in out + err


def test_partial_export_stays_private_and_replaces_nothing(private_id: str, team: Team) -> None:
    drive(["export", "--all-projects", "--output", "complete"])
    team.fail("revoke")

    assert run(["export", "--output", "shared", "--json"]).error_kind == "unauthenticated"
    assert run(["export", "--all-projects", "--output", "complete", "--json"]).error_kind == "conflict"
    assert TEAM_FACT in Path("complete").read_text()
    for name in ("jsonl", "csv", "markdown"):
        report = run(["export", "--all-projects", "--format", name, "--output", f"part.{name}", "--json"])
        assert report.exit_code == 1
        assert report.body["incomplete"]
        drive(["--db", f"{name}.db", "import", f"part.{name}", "--all-projects"])
        with cortex.open(f"{name}.db.private") as private:
            assert [fact.content for fact in private.list_facts(all_projects=True)] == [PRIVATE]


def test_next_page_has_the_servers_facts_once_it_is_back(
    private_id: str, team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    drive(["store", "I keep notes in Vim.", "--private"])
    monkeypatch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", ())
    team.site.online = False
    first = run(["list", "--limit", "1", "--json"]).body
    team.site.online = True

    second = run(["list", "--cursor", first["next"], "--json"]).body

    assert [fact["content"] for fact in second["facts"]] == [PRIVATE, TEAM_FACT]


def test_programs_get_an_exception(private_id: str, team: Team) -> None:
    team.fail("revoke")

    with cortex.open() as memory:
        assert memory.show(private_id).content == PRIVATE
        with pytest.raises(Unauthenticated):
            memory.search("invoices")


@pytest.mark.parametrize("is_connection", [True, False])
def test_mcp_starts_and_serves_private_facts(home: Home, team: Team, is_connection: bool) -> None:
    if is_connection:
        home.bind(team.url, team.key.secret)
    else:
        home.environ |= {"CORTEX_URL": team.url, "CORTEX_KEY": team.key.secret}
    team.fail("refuse")

    with home.start("mcp", "start") as process:

        def ask(method: str, **params: object) -> dict:
            process.stdin.write(
                json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode() + b"\n"
            )
            process.stdin.flush()
            return json.loads(process.stdout.readline())["result"]

        ask("initialize", protocolVersion="2025-06-18", capabilities={}, clientInfo={"name": "test", "version": "1"})
        process.stdin.write(b'{"jsonrpc": "2.0", "method": "notifications/initialized"}\n')
        shared = ask("tools/call", name="cortex_store", arguments={"content": TEAM_FACT})
        home.run("store", PRIVATE, "--private", "--json")
        for tool in ("cortex_search", "cortex_recall"):
            text = ask("tools/call", name=tool, arguments={"query": "invoices"})["content"][0]["text"]
            assert "sandbox" in text
            assert "is incomplete" in text
    assert "stays on this machine" in shared["content"][0]["text"]
    assert "server is away" in shared["content"][0]["text"]


def test_private_episode_needs_no_server_and_never_reaches_it(private_id: str, home: Home, team: Team) -> None:
    def end_session() -> list[str]:
        answer = "Blank lines were taken for comments, and count now."
        home.answer("codex", "SessionEnd", prompt="Count blank lines too", last_assistant_message=answer)
        return [fact.id for fact in home.private_facts() if fact.type == "episode"]

    team.fail("revoke")
    (episode_id,) = end_session()
    drive(["forget", episode_id, "--yes"])

    assert end_session() == []
    assert b"Blank lines" not in team.received
