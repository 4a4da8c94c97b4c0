"""What `status`, `doctor`, `install` and a device's writes tell a person about sharing."""

import json
from contextlib import closing

import pytest
from tests.cli.argv import drive
from tests.client.connected import DIARY, PAY, SHOP, laptop  # noqa: F401
from tests.sync.hub.sites import Site

from cortex.hooks import command, hub_sync
from cortex.requests import ExportLedger, RevokeKey

FIRST_SHARE = "now shares the new project"


@pytest.fixture
def server(tmp_path, monkeypatch):
    (tmp_path / "ana" / "shop").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path / "ana"))
    monkeypatch.setenv("USERPROFILE", str(tmp_path / "ana"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_PROJECT", "shop")
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.chdir(tmp_path / "ana" / "shop")
    with closing(Site(tmp_path / "server", "node").serve()) as site:
        yield site


def succeed(*words: str) -> str:
    code, out, err = drive(list(words))
    assert code == 0, out + err
    return (out + err).decode()


def become_client(server: Site, **key: object) -> str:
    succeed("config", "set", "key", server.make_key(**key))
    return succeed("config", "set", "url", server.url)


def become_device(server: Site, *options: str, **key: object) -> None:
    succeed("hub", "set", server.url, "--key", server.make_key(**key), *options)


def install() -> str:
    return succeed("install", "--client", "claude-code")


@pytest.mark.parametrize("order", ["install first", "url first", "no install"])
def test_new_client_keeps_user_private(server, order):
    succeed("store", "user", "I read slowly")
    if order == "install first":
        install()
    become_client(server)
    if order == "url first":
        install()

    succeed("store", "user", "Keep answers short")

    assert server.texts() == []
    assert "I read slowly" in succeed("recall")
    succeed("config", "set", "url", "--unset")
    assert "I read slowly" in succeed("recall")


def test_url_says_that_it_hides_local_facts(server):
    succeed("store", "Orders ship on Monday")

    for output in (become_client(server), succeed("status"), succeed("doctor"), install()):
        assert "`url` hides 1 fact" in output
        assert "cortex connect URL" in output


@pytest.mark.parametrize("key", [{"scopes": ["read"]}, {"agent": "ana"}, {"projects": ["shop"]}, {"projects": ["hr"]}])
def test_doctor_passes_with_an_ordinary_key(server, key):
    become_client(server, expires="3d", **key)

    output = succeed("doctor")

    assert "admin" not in output
    assert "WARN   API key for" in output
    assert "ok     personal facts" in output
    succeed("private", "enable", "--share-user")
    assert "WARN   personal facts" in succeed("doctor")


def test_doctor_fails_if_the_key_refuses_the_agent(server, monkeypatch):
    become_client(server, agent="ana")
    monkeypatch.setenv("CORTEX_AGENT", "bo")

    assert drive(["doctor"])[0] == 1


def test_doctor_checks_each_connection(laptop):  # noqa: F811
    assert "WRONG  connections: the connection of 'acme/shop' hides 1 local fact" in laptop.run(DIARY, "doctor")[1]
    laptop.ask(SHOP, "connect", laptop.acme.url, "--yes")
    assert laptop.ask(DIARY, "doctor")["ok"]
    laptop.bank.call(RevokeKey(id="test"))

    code, output = laptop.run(SHOP, "doctor")

    assert code == 1
    assert f"ok     API key for {laptop.acme.url}" in output
    assert f"WRONG  server {laptop.bank.url}" in output
    assert "acme" not in laptop.read_sent(laptop.bank)
    assert "diary" not in laptop.read_sent(laptop.acme)


def test_status_of_a_connected_project(laptop):  # noqa: F811
    laptop.acme.store("Parcels leave at noon", project=SHOP)
    laptop.acme.store("Returns are free", project=SHOP)

    status = laptop.ask(SHOP, "status")

    assert status["current_facts"] == 0
    assert "hides 1 local fact" in status["sharing"].pop("warnings")[0]
    assert status["sharing"].pop("history")["state"] == "ok"
    assert status["sharing"] == {
        "project": SHOP,
        "destination": "connection",
        "url": laptop.acme.url,
        "server_facts": 2,
        "is_read_only": False,
        "server_subscriptions": [],
        "problem": None,
        "is_refused": False,
        "hidden_facts": 1,
        "connections": [
            {"url": laptop.acme.url, "projects": ["acme/*"], "is_admin": True},
            {"url": laptop.bank.url, "projects": [PAY]},
        ],
        "suggested_server": None,
    }
    assert laptop.read_sent(laptop.bank) == ""
    laptop.acme.stop_serving()
    code, output = laptop.run(SHOP, "status")
    assert code == 0
    assert "UNAVAILABLE: cannot connect" in output
    assert "ctx_" not in output


def test_status_only_mentions_a_suggested_server(laptop):  # noqa: F811
    (laptop.home / DIARY / ".cortex.toml").write_text(f'suggested_server = "{laptop.bank.url}"')

    _, output = laptop.run(DIARY, "status")

    assert f"{DIARY} are stored on this machine" in output
    assert f"`cortex connect {laptop.bank.url}`" in output
    assert laptop.read_sent(laptop.bank) == ""


def test_status_names_a_refusal_as_such(server):
    become_client(server, projects=["users/*"])

    _, out, _ = drive(["status"])

    assert b"reachable, but it refused the request" in out
    assert b"UNAVAILABLE" not in out


def test_status_of_a_client_with_a_limited_key(server):
    become_client(server, projects=["shop"])
    succeed("store", "Orders ship on Monday")

    assert "1 fact in this project" in succeed("status")
    server.stop_serving()
    code, out, _ = drive(["status", "--json"])
    assert code == 3
    assert json.loads(out)["sharing"]["url"] == server.url


@pytest.mark.parametrize(
    "words",
    [
        ["store", "Orders ship on Monday"],
        ["store-batch", '[{"content": "Orders ship"}, {"content": "Returns are free"}]'],
        ["import", "notes.md"],
        ["import", "--follow", "notes.md"],
        ["episode", "record", "Ship the orders"],
    ],
)
def test_device_announces_a_new_project_once(server, tmp_path, words):
    (tmp_path / "ana" / "shop" / "notes.md").write_text("Orders ship on Monday")
    become_device(server, "--episodes", "shared")

    assert FIRST_SHARE not in succeed("store", "--private", "My locker is the third")
    assert succeed(*words).count(FIRST_SHARE) == 1
    assert FIRST_SHARE not in succeed("store", "Invoices are due in May")
    assert f"synced with the hub {server.url}" in succeed("status")


@pytest.mark.parametrize("episodes", ["shared", "private"])
def test_start_hook_announces_shared_episodes(server, episodes, tmp_path, monkeypatch):
    become_device(server, "--episodes", episodes)
    event = {"session_id": "one", "cwd": str(tmp_path / "ana" / "shop"), "source": "startup"}
    monkeypatch.setattr(command, "_read_standard_input", lambda: json.dumps(event).encode())
    monkeypatch.setattr(hub_sync, "start_sync", lambda *_, **__: None)

    reply = "".join(command._handle_event(["claude-code", "SessionStart"]))

    assert ("will share its session summaries" in reply) == (episodes == "shared")


@pytest.mark.parametrize("join", [become_client, become_device])
def test_installed_tool_writes_as_the_agent_of_the_key(server, join, monkeypatch):
    other = server.store("Returns are free", project="shop")
    agent = json.loads(drive(["install", "--client", "claude-code", "--json"])[1])["agent"]
    join(server, agent="ana")
    if join is become_device:
        succeed("hub", "sync")
    monkeypatch.setenv("CORTEX_AGENT", agent)

    succeed("vote", other.id, "1")
    stored = succeed("store", "Orders ship on Monday")

    assert "(ana, " in stored


def test_hub_export_names_the_logs_of_devices(server, tmp_path):
    become_device(server)
    succeed("store", "Orders ship on Monday")
    succeed("hub", "sync")
    origin = json.loads(drive(["status", "--json"])[1])["origin"]

    output = succeed("ledger", "export", "hub.zip", "--db", str(server.db))

    assert f"--origin {origin}" in output
    exported = server.call(ExportLedger(path=str(tmp_path / "device.zip"), origin=origin))
    assert exported.entries > 0
    assert exported.unsigned == 0


def test_import_says_who_can_read_its_facts(server, tmp_path):
    (tmp_path / "ana" / "shop" / "scratch.md").write_text("Ben may be let go in March.\n")
    (tmp_path / "ana" / "shop" / "CLAUDE.local.md").write_text("Call me Ana.\n")
    assert "Only this machine has it." in succeed("import", "scratch.md")
    become_client(server)

    assert "Shared: everyone with access to the project can read it." in succeed("import", "scratch.md", "--dry-run")
    assert succeed("import", "scratch.md", "CLAUDE.local.md").count("Shared: everyone") == 1
    assert "  scratch.md: Shared: everyone" in succeed("import", "scratch.md", "CLAUDE.local.md")
    assert "  Private: it stays on this machine." in succeed("import", "scratch.md", "--private")
