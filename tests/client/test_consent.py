"""What `install` and `connect` say about where data goes, and the selection of a colleague's facts."""

import json

import pytest
from tests.client import joining
from tests.client.joining import SHOP, Joiner, find_files
from tests.hooks.homes import Home

import cortex
from nodes import run_server

ana = joining.ana
server = joining.server

PROMPTS = "send each prompt to the server"


def read_privacy(person: Joiner, *options: str, client: str = "claude-code") -> str:
    plan = person.ask("install", "--client", client, "--dry-run", *options)["plan"]
    return next(item["text"] for item in plan if item["topic"] == "privacy")


def test_install_names_no_server_without_one(ana):
    text = read_privacy(ana, "--hooks")

    assert "cortex.db. They are shared only if" in text
    assert "Session outcomes go where the model's facts go" in text
    assert "the server" not in text


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_install_names_the_connected_projects(ana, server, monkeypatch, is_elsewhere):
    ana.connect()
    if is_elsewhere:
        monkeypatch.setenv("CORTEX_PROJECT", "ana/diary")

    text = read_privacy(ana, "--hooks")

    assert f"in {SHOP} go to the team at {server.url}" in text
    assert "In other projects, they go to" in text
    assert "Session outcomes are private" in text
    assert PROMPTS in text
    assert PROMPTS in read_privacy(ana, "--no-keep")
    assert PROMPTS not in read_privacy(ana)
    assert PROMPTS not in read_privacy(ana, "--hooks", client="zed")


def test_install_on_a_device_names_the_hub(ana, server):
    ana.ask("hub", "set", server.url, "--key", ana.key)

    text = read_privacy(ana, "--hooks")

    assert "syncs with your hub" in text
    assert "Session outcomes are private" in text
    assert PROMPTS not in text


def test_install_with_a_url_names_that_server_and_a_dry_run_writes_nothing(ana, server):
    (ana.home / ".cortex").mkdir()
    (ana.home / ".cortex" / "config.toml").write_text(f'url = "{server.url}"\n')

    text = read_privacy(ana, "--hooks")

    assert f"go to the server at {server.url}, in all projects" in text
    assert "Session outcomes are private" in text
    assert PROMPTS in text
    assert not (ana.home / ".cortex" / "hooks").exists()


def test_connect_says_what_the_server_gets_before_it_connects(ana, server):
    _, preview = ana.run("connect", server.url, "--key", ana.key)

    assert "hooks send each prompt" in preview
    assert "which facts it sent to your agents" in preview
    assert "preferences from your agents" in preview
    assert "Markdown documents" in preview
    assert "admin" not in preview
    assert "nothing was changed" in preview


def test_connect_describes_the_scope_of_an_api_key(ana, server):
    _, as_admin = ana.run("connect", server.url, "--key", server.make_key(name="root", scopes=["admin"]))
    _, as_reader = ana.run("connect", server.url, "--key", server.make_key(name="guest", scopes=["read"]))

    assert "an agent that hides that it is one" in as_admin
    assert "--role contributor" in as_admin
    assert "Markdown documents" not in as_reader


def test_rejected_key_is_replaced_with_the_option(ana, server):
    code, output = ana.run("connect", server.url, "--key", "ctx_" + "x" * 43)

    assert code == 1
    assert "pass it with --key" in output


def test_server_neither_stores_nor_logs_a_prompt(tmp_path, capfd):
    (tmp_path / "ana").mkdir()
    (tmp_path / "server").mkdir()
    home = Home(tmp_path / "ana")
    with run_server(tmp_path / "server", CORTEX_LOG_LEVEL="debug") as node:
        with cortex.open(node.url, key=node.key, project="here") as memory:
            memory.store("The invoice export runs on the third of each month")
        home.bind(node.url, node.key)

        prompt = "When does the invoice export run each month, zebra?"
        reply = home.hook("claude-code", "UserPromptSubmit", session_id="1", prompt=prompt)

    assert "on the third" in reply
    log = capfd.readouterr().err
    assert "/v1/hook-facts" in log
    assert "zebra" not in log
    assert find_files(tmp_path / "server", "zebra") == []


@pytest.fixture
def operator(ana, server):
    """Ana with an admin API key, after Ben, his tool and Benjamin have each stored a fact."""
    keys = {name: server.make_key(name=name) for name in ("ben", "benjamin")}
    for name, agent in (("ben", "ben"), ("ben", "codex@laptop"), ("benjamin", "codex@laptop")):
        with cortex.open(server.url, key=keys[name], agent=agent, project=SHOP, home=ana.home / name) as memory:
            memory.store(f"{agent} with the key {name}")
    ana.key = server.make_key(name="root", scopes=["admin"])
    ana.connect()
    return ana


def test_key_name_finds_the_facts_of_all_its_agents(operator):
    assert operator.texts("--agent", "ben") == ["ben with the key ben", "codex@laptop with the key ben"]

    operator.ask("revise", operator.find("ben with the key")["id"], "Reworded by Ana")

    assert operator.texts("--agent", "ben") == ["codex@laptop with the key ben"]


@pytest.mark.parametrize("command", ["retract", "forget"])
def test_removal_by_agent_spares_other_agents_and_says_so(operator, command):
    spared = "Not included: 1 fact by other agents of ben"
    assert operator.run(command, "--agent", "ben")[1].count(spared) == 1

    assert operator.run(command, "--agent", "ben", "--yes")[1].count(spared) == 1

    assert operator.texts("--agent", "ben") == ["codex@laptop with the key ben"]
    assert operator.run(command, "--agent", "ben", "--yes")[1].count(spared) == 1
    assert "Not included" not in json.dumps(operator.ask(command, "--agent", "codex", "--yes"))
