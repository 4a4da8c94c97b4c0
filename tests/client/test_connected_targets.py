"""Administration in a connected clone acts on the server, and commands name the places that they reach."""

import json

import pytest
from tests.cli.argv import drive
from tests.client.connected import DIARY, PAY, SHOP, laptop
from tests.trust.votes.test_admin_key import EASY

import cortex
from cortex import settings
from cortex.errors import Invalid
from cortex.settings.connections import Connection, update_connections
from cortex.trust.ops.agents.agents import AddAgent, ListAgents, ShowAgent
from cortex.trust.ops.people.api_keys import ListKeys
from cortex.trust.votes.keys import admin_key

__all__ = ["laptop"]

PRIVATE = "the private database on this machine"


def list_targets(laptop, folder, *words):
    code, output = laptop.run(folder, *words)
    assert code == 0, output
    return [line.removeprefix("target: ") for line in output.splitlines() if line.startswith("target: ")]


def list_key_names(server):
    return sorted(key.name for key in server.call(ListKeys()).keys)


def test_keys_are_the_servers(laptop):
    secret = laptop.ask(SHOP, "key", "create", "--name", "ci")["secret"]
    with cortex.open(url=laptop.acme.url, key=secret) as memory:
        assert memory.key_info().scope == "read"
    assert [key["name"] for key in laptop.ask(SHOP, "key", "list")["keys"]] == ["ci", "test"]
    code, output = laptop.run(SHOP, "key", "revoke", "ci")
    assert code == 0
    assert "warning" not in output
    assert list_key_names(laptop.acme) == ["test"]


def test_agent_is_trusted_on_the_server(laptop):
    laptop.acme.call(AddAgent(name="scout"))
    laptop.ask(SHOP, "agent", "trust", "scout", "trusted")
    assert laptop.acme.call(ShowAgent(name="scout")).level == "trusted"


def test_install_registers_its_agent_on_this_machine(laptop):
    assert list_targets(laptop, SHOP, "install", "--client", "cursor", "--yes") == ["this machine"]
    assert laptop.acme.call(ListAgents()).agents == []
    assert laptop.ask(DIARY, "agent", "list")["agents"]


def test_target_leaves_json_alone(laptop):
    laptop.enter(SHOP)
    _, out, err = drive(["key", "list", "--json"])
    assert json.loads(out)["keys"]
    assert err.decode().startswith(f"target: {laptop.acme.url} ")


def test_named_database_is_used_instead(laptop):
    database = settings.load().db
    assert f"pass --db {database})" in list_targets(laptop, SHOP, "key", "list")[0]
    assert list_targets(laptop, SHOP, "key", "create", "--name", "mine", "--db", database) == []
    assert list_targets(laptop, SHOP, "ledger", "accept", "--db", database) == []
    assert list_key_names(laptop.acme) == ["test"]


def test_unconnected_folder_is_local(laptop):
    assert list_targets(laptop, DIARY, "key", "create", "--name", "mine") == ["this machine"]
    assert list_targets(laptop, DIARY, "reindex") == []
    assert list_targets(laptop, DIARY, "ledger", "accept") == ["this machine"]
    assert list_key_names(laptop.acme) == ["test"]


def test_project_option_chooses_the_place(laptop):
    assert list_targets(laptop, SHOP, "agent", "list", "--project", PAY)[0].startswith(laptop.bank.url)
    assert list_targets(laptop, SHOP, "key", "list", "--project", DIARY) == ["this machine"]
    assert list_targets(laptop, DIARY, "relate", "shop", "uses", "rail", "--project", SHOP) == [laptop.acme.url]


@pytest.mark.parametrize("words", [("pin",), ("revise", "--type", "decision"), ("retract",), ("forget",)], ids=str)
def test_change_names_only_the_place_of_its_fact(laptop, words):
    private = laptop.ask(SHOP, "store", "Vans are slow", "--private")["id"]
    shared = laptop.ask(SHOP, "store", "Parcels go by rail")["id"]
    personal = laptop.ask(DIARY, "store", "Gifts hide in the attic")["id"]
    assert list_targets(laptop, SHOP, *words, private) == [PRIVATE]
    records = [PRIVATE] if words == ("forget",) else []  # it keeps the text out of later readings of transcripts
    assert list_targets(laptop, SHOP, *words, shared) == [laptop.acme.url, *records]
    assert list_targets(laptop, SHOP, *words, personal) == ["this machine", *records]


@pytest.mark.parametrize("command", ["retract", "forget"])
def test_change_of_both_places_names_both(laptop, command):
    laptop.ask(SHOP, "store", "Vans are slow", "--private", "--tag", "old")
    laptop.ask(SHOP, "store", "Parcels go by rail", "--tag", "old")
    assert {laptop.acme.url, PRIVATE} <= set(list_targets(laptop, SHOP, command, "--tag", "old", "--yes"))


def test_audit_of_all_projects_names_every_place(laptop):
    assert set(list_targets(laptop, SHOP, "audit", "--all-projects")) == {laptop.acme.url, PRIVATE, "this machine"}


def test_key_for_some_projects_says_where_to_verify(laptop):
    key = laptop.acme.make_key(name="limited", projects=["acme/*"])
    update_connections(settings.load(), lambda _: [Connection(url=laptop.acme.url, key=key, projects=(SHOP,))])
    code, output = laptop.run(SHOP, "vote-ledger", "verify")
    assert code == 1
    assert "run it on the server's machine, or use an API key with the scope 'read' for all projects" in output


def test_restoring_a_fact_names_the_server(laptop):
    fact = laptop.ask(SHOP, "store", "Parcels go by rail")["id"]
    laptop.ask(SHOP, "retract", fact)
    assert list_targets(laptop, SHOP, "restore", fact) == [laptop.acme.url]


@pytest.mark.parametrize("words", [("key", "list"), ("project", "delete", PAY, "--yes")], ids=str)
def test_missing_scope_says_where_to_run(laptop, words):
    code, output = laptop.run(PAY, *words)
    assert code == 1
    assert "run it on the server's machine" in output
    assert f"`cortex connect {laptop.bank.url} --key KEY`" in output


def test_locked_admin_key_says_where_to_run(laptop, monkeypatch):
    laptop.acme.call(AddAgent(name="scout"))
    with monkeypatch.context() as patch:
        patch.setenv("CORTEX_HOME", str(laptop.acme.folder))
        patch.setenv("CORTEX_ADMIN_PASSPHRASE", "a long enough passphrase")
        patch.setattr(admin_key, "KdfCost", lambda *_: EASY)
        laptop.ask(SHOP, "admin", "lock", "--db", laptop.acme.db)
    code, output = laptop.run(SHOP, "agent", "trust", "scout", "trusted")
    assert code == 1
    assert f"run it on the machine of {laptop.acme.url}" in output


def test_absent_server_is_not_replaced_by_this_machine(laptop):
    laptop.acme.stop_serving()
    for words in (("ledger", "verify"), ("key", "create", "--name", "ci")):
        code, output = laptop.run(SHOP, *words)
        assert code == 3
        assert "cannot connect" in output
    assert laptop.ask(DIARY, "key", "list")["keys"] == []


def test_revoking_the_own_key_warns(laptop):
    code, output = laptop.run(SHOP, "key", "revoke", "test")
    assert code == 0
    assert "this machine has lost its own access" in output
    assert "cortex connect" in output


def test_python_follows_the_same_declarations(laptop):
    laptop.enter(SHOP)
    with cortex.open() as memory:
        assert [key.name for key in memory.keys().keys] == ["test"]
        with pytest.raises(Invalid, match="run it on the server's machine"):
            memory.accept_votes()
    with cortex.open(settings.load().db) as memory:
        assert memory.keys().keys == []
