"""A shared project is renamed only on request, and its old name then leads to the new one."""

import json
import subprocess
import sys
from contextlib import closing

import pytest
from tests.client.connected import DIARY, PAY, SHOP, laptop

import cortex
import forked
from cortex import settings
from cortex.errors import Conflict, Forbidden
from cortex.requests import ListProjects, RenameProject
from cortex.settings.connections import find_connection, update_connections
from sampling import sample_product

__all__ = ["laptop"]

STORE = "acme/store"
ROLES = ("connection", "client", "device")
RULES = "# Deploys\n\nDeploy the shop to production on Monday.\n\n# Style\n\nIndent all source files with tabs.\n"


def rename(site, old, new, **options):
    site.call(RenameProject(old=old, new=new, **options))


def count_facts(site):
    return {project.name: project.facts for project in site.call(ListProjects()).projects}


def set_remote(laptop, folder, name):
    command = ["git", "remote", "set-url", "origin", f"git@git.invalid:{name}.git"]
    subprocess.run(command, cwd=laptop.home / folder, check=True)


def read_briefing(laptop, folder, session="first"):
    event = {"session_id": session, "cwd": str(laptop.home / folder), "source": "startup"}
    command = [sys.executable, "-m", "cortex", "hook", "claude-code", "SessionStart"]
    return forked.run(command, input=json.dumps(event), capture_output=True, text=True, check=True).stdout


def list_sources(laptop):
    return sorted(fact["source"] for fact in laptop.ask(SHOP, "list")["facts"] if fact["source"])


@pytest.fixture(params=ROLES)
def sync(request, laptop, monkeypatch):
    """Make the laptop a member of the team `acme` in each way. Return a function that exchanges their changes."""
    laptop.acme.store("Team rule about parcels", project=SHOP, type="decision")
    key = laptop.acme.make_key(name="ana")
    if request.param != "connection":
        update_connections(settings.load(), lambda _: [])
    if request.param == "client":
        monkeypatch.setenv("CORTEX_URL", laptop.acme.url)
        monkeypatch.setenv("CORTEX_KEY", key)
    if request.param != "device":
        return lambda: None
    laptop.ask(SHOP, "hub", "set", laptop.acme.url, "--key", key)
    laptop.ask(SHOP, "hub", "sync")
    return lambda: laptop.ask(SHOP, "hub", "sync")


def test_the_old_name_leads_through_chains_and_back(laptop, sync):
    laptop.ask(SHOP, "store", "Own rule about parcels", "--private", "--type", "decision")
    for old, new in ((SHOP, STORE), (STORE, "acme/market"), ("acme/market", SHOP)):
        rename(laptop.acme, old, new)
        sync()
        laptop.ask(SHOP, "store", f"Private note on parcels of {new}", "--private")
        assert laptop.ask(SHOP, "store", f"Stored in {new}")["project"] == new
        for option in ((), ("--project", old), ("--project", new)):
            output = laptop.run(SHOP, "search", "parcels", *option)[1]
            assert "Team rule" in output
            assert "Own rule" in output
            assert f"parcels of {new}" in output
        sync()
        assert list(count_facts(laptop.acme)) == [new]


@pytest.mark.parametrize(("sync", "remote"), sample_product(ROLES, [SHOP, STORE]), indirect=["sync"])
def test_hooks_work_under_either_name(laptop, sync, remote):
    laptop.ask(SHOP, "store", "Own rule about invoices", "--private", "--type", "decision")
    rename(laptop.acme, SHOP, STORE)
    sync()
    set_remote(laptop, SHOP, remote)
    for session in ("before a command", "after it"):
        briefing = read_briefing(laptop, SHOP, session)
        assert "Team rule" in briefing
        assert "Own rule" in briefing
        laptop.ask(SHOP, "list")


@pytest.mark.parametrize(
    ("sync", "option"), sample_product(ROLES, [("--private", "--follow"), ("--private",), ()]), indirect=["sync"]
)
def test_imports_continue_their_documents(laptop, sync, option):
    notes = laptop.home / SHOP / "notes.md"
    notes.write_text(RULES)
    laptop.ask(SHOP, "import", "notes.md", *option)
    sync()
    rename(laptop.acme, SHOP, STORE)
    sync()
    for remote, day in ((STORE, "Friday"), (SHOP, "Saturday")):
        set_remote(laptop, SHOP, remote)
        notes.write_text(RULES.replace("Monday", day))
        laptop.ask(SHOP, "import", "notes.md", *option)
        assert list_sources(laptop) == ["notes.md#deploys", "notes.md#style"]
        assert day in laptop.run(SHOP, "list")[1]


def test_a_fork_renames_nothing_and_can_keep_its_documents(laptop, sync, monkeypatch):
    (laptop.home / SHOP / "notes.md").write_text(RULES)
    laptop.ask(SHOP, "import", "notes.md")
    set_remote(laptop, SHOP, "ana/fork")
    assert ".cortex.toml" in laptop.run(SHOP, "search", "parcels")[1]

    monkeypatch.setenv("CORTEX_PROJECT", SHOP)
    laptop.ask(SHOP, "import", "notes.md")
    sync()
    assert list_sources(laptop) == ["notes.md#deploys", "notes.md#style"]
    assert list(count_facts(laptop.acme)) == [SHOP]


@pytest.mark.parametrize("option", [(), ("--private",)])
def test_forgotten_lines_stay_out_under_the_new_name(laptop, sync, option):
    (laptop.home / SHOP / "notes.md").write_text(RULES)
    laptop.ask(SHOP, "import", "notes.md", "--private")
    laptop.ask(SHOP, "forget", laptop.ask(SHOP, "search", "tabs")["hits"][0]["fact"]["id"], "--yes")
    rename(laptop.acme, SHOP, STORE)
    sync()
    for remote in (STORE, SHOP):
        set_remote(laptop, SHOP, remote)
        laptop.run(SHOP, "import", "notes.md", *option)
        assert "tabs" not in laptop.run(SHOP, "list")[1]


def test_only_keys_for_the_new_name_are_led_there(sites, tmp_path):
    server = sites("server").serve()
    server.store("Team rule", project="shop")
    rename(server, "shop", "secret")
    rows = tmp_path / "rows.jsonl"
    rows.write_text('{"content": "A row", "project": "shop"}\n')

    with cortex.open(server.url, key=server.make_key(name="old", projects=["shop", "own"]), project="own") as memory:
        assert memory.search("rule", project="shop") == []
        with pytest.raises(Forbidden, match="was renamed") as refusal:
            memory.store("Lost", project="shop")
        assert "secret" not in str(refusal.value)
        assert "secret" not in str(memory.import_files([str(rows)], all_projects=True))
    with cortex.open(server.url, key=server.make_key(name="new", projects=["secret"]), project="Shop") as memory:
        memory.store("Another rule")
        memory.import_files([str(rows)], all_projects=True)
    assert count_facts(server) == {"secret": 3}


def test_removals_by_the_old_name_are_refused(sites):
    server = sites("server").serve()
    fact = server.store("Team rule", project="shop", tags=["a"])
    rename(server, "shop", "store")
    with cortex.open(server.url, key=server.make_key(scopes=["admin"]), project="shop") as memory:
        for remove in (
            lambda: memory.delete_project("shop", yes=True),
            lambda: memory.forget_tagged(["a"], yes=True),
            lambda: memory.retract_many(whole_project=True, project="shop", yes=True),
            lambda: memory.rename_project("shop", "other"),
        ):
            with pytest.raises(Conflict, match="renamed to 'store'"):
                remove()
        assert count_facts(server) == {"store": 1}
        memory.forget(fact.id)


def test_one_person_can_reuse_a_name(sites):
    alone = sites("alone")
    alone.store("First")
    rename(alone, "work", "archive")
    assert alone.store("Second").project == "work"


@pytest.mark.parametrize("order", [1, -1])
def test_late_writes_follow_the_rename(sites, order):
    hub = sites("hub").serve()
    hub.store("Team rule")
    ana = sites("ana").join(hub, scopes=["admin"])
    bo = sites("bo").join(hub)
    ana.sync()
    rename(ana, "work", "store")
    bo.store("Stored offline")
    for device in [ana, bo][::order] * 2:
        device.sync()
    assert [count_facts(site) for site in (hub, ana, bo)] == [{"store": 2}] * 3
    assert bo.store("Stored later").project == "store"


def test_a_clone_needs_consent_for_a_former_name(laptop):
    laptop.ask(DIARY, "store", "Secret", "--project", "plans")
    laptop.ask(DIARY, "project", "rename", "plans", "ideas")
    (laptop.home / DIARY / ".cortex.toml").write_text('project = "plans"\n')
    assert "config allow" in laptop.run(DIARY, "list")[1]


def test_a_connected_folder_stays_connected(laptop):
    set_remote(laptop, SHOP, "ana/fork")
    assert "still go to the server" in laptop.run(SHOP, "store", "After the fork")[1]
    assert "still go to the server" in read_briefing(laptop, SHOP)
    assert count_facts(laptop.acme) == {SHOP: 1}
    assert "ana/fork" not in laptop.read_sent(laptop.acme)
    with closing(cortex.open(settings.load().db)) as local:
        assert [project.name for project in local.projects()] == [SHOP]


def test_a_pulled_name_does_not_disconnect_silently(laptop):
    (laptop.home / PAY / ".cortex.toml").write_text('project = "bank/money"\n')
    assert "is connected as 'bank/pay'" in laptop.run(PAY, "store", "Team fact")[1]
    assert laptop.run(PAY, "config", "allow")[0] == 0
    assert laptop.ask(PAY, "store", "Own fact")["project"] == "bank/money"


def test_a_personal_project_stays_when_its_folder_gets_a_bound_name(laptop):
    laptop.ask(DIARY, "store", "Dear diary")
    set_remote(laptop, DIARY, "acme/tool")
    assert "Earlier facts stay" in laptop.run(DIARY, "list")[1]
    assert "Earlier facts stay" in read_briefing(laptop, DIARY)
    assert "Dear diary" in laptop.run(DIARY, "list", "--project", DIARY)[1]
    assert DIARY not in laptop.read_sent(laptop.acme)


def test_an_own_rename_carries_the_binding(laptop):
    laptop.ask(DIARY, "store", "Dear diary")
    laptop.ask(SHOP, "store", "Team rule")
    laptop.ask(SHOP, "store", "Own rule", "--private")
    assert "not connected" in laptop.run(SHOP, "project", "rename", SHOP, DIARY)[1]
    assert laptop.run(PAY, "project", "rename", PAY, "refused")[0] != 0
    assert find_connection(settings.load(), "refused") is None

    laptop.ask(SHOP, "project", "rename", SHOP, "store")
    for option in ((), ("--project", "store")):
        assert len(laptop.ask(SHOP, "list", *option)["facts"]) == 2
    assert DIARY not in laptop.read_sent(laptop.acme)


def test_a_servers_renames_leave_other_projects_alone(laptop):
    laptop.ask(DIARY, "store", "Dear diary", "--private")
    laptop.ask(PAY, "store", "Bank rule", "--private")
    laptop.ask(SHOP, "store", "Own rule", "--private", "--type", "decision")
    laptop.ask(SHOP, "store", "Team rule", "--type", "decision")
    laptop.acme.store("Namesake", project=PAY)
    rename(laptop.acme, PAY, "acme/pay")
    rename(laptop.acme, SHOP, DIARY)

    outputs = [laptop.run(SHOP, *words)[1] for words in (["list"], ["search", "rule"], ["recall"])]
    for output in (*outputs, read_briefing(laptop, SHOP)):
        assert "Team rule" in output
        assert "Own rule" in output
        assert "Dear diary" not in output
    fact = laptop.ask(SHOP, "store", "Second rule")
    laptop.ask(SHOP, "forget", fact["id"], "--yes")
    (laptop.home / SHOP / "notes.md").write_text(RULES)
    laptop.ask(SHOP, "import", "notes.md")
    assert list_sources(laptop) == ["notes.md#deploys", "notes.md#style"]
    assert [fact["content"] for fact in laptop.ask(DIARY, "list")["facts"]] == ["Dear diary"]
    assert "Bank rule" in laptop.run(PAY, "list")[1]
    assert DIARY not in laptop.read_sent(laptop.acme)


def test_deleting_the_new_name_includes_private_facts_and_local_copies(laptop):
    laptop.ask(SHOP, "store", "Team rule")
    laptop.ask(SHOP, "store", "Own rule", "--private")
    rename(laptop.acme, SHOP, STORE)
    laptop.ask(SHOP, "project", "delete", STORE, "--yes")

    update_connections(settings.load(), lambda _: [])
    assert laptop.ask(SHOP, "list", "--all-projects")["facts"] == []


def test_disconnect_ends_the_connection_of_a_renamed_project(laptop):
    laptop.ask(DIARY, "connect", laptop.acme.url, "--key", laptop.acme.make_key(name="ana", scopes=["admin"]), "--yes")
    laptop.ask(DIARY, "store", "Team rule")
    laptop.ask(DIARY, "project", "rename", DIARY, "journal")
    laptop.ask(DIARY, "disconnect")
    laptop.ask(DIARY, "store", "Own rule")
    assert laptop.acme.texts() == ["Team rule"]
