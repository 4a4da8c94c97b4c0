"""`cortex connect` and `disconnect`, and what `forget` and `restore` do with uploaded facts."""

import asyncio
import json
import sys
from contextlib import closing

import pytest
from tests.client import joining
from tests.client.joining import RULES, SHOP, find_files
from tests.sync.hub.sites import Site

import cortex
import forked
from cortex import settings
from cortex.cli import terminal
from cortex.client.client import Client
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, StoreFacts
from cortex.settings.connections import read_connections
from cortex.trust.ops.people.api_keys import ListKeys, RevokeKey

ana = joining.ana
bo = joining.bo
server = joining.server

DEPLOY = "We deploy on Tuesdays"
INVOICES = "Invoices go out on the third"


def list_bindings():
    return [connection.projects for connection in read_connections(settings.load())]


@pytest.mark.quick
def test_only_current_shareable_revisions_are_uploaded(ana, server):
    meta = json.dumps({"ticket": 7, "log": str(ana.home / "zebra.log")})
    ana.store("The zebra day is Monday", "--key", "day", "--valid-from", "2023-01-01")
    labels = ("--key", "day", "--type", "decision", "--tag", "ops", "--valid-from", "2024-01-01", "--meta", meta)
    fact_id = ana.store("A zebra draft", *labels, "--source", "/home/ana/zebra.md")
    ana.ask("revise", fact_id, DEPLOY)
    before = ana.ask("pin", fact_id)
    ana.ask("retract", ana.store("A retracted zebra"))
    ana.store("A private zebra", "--private")
    ana.store("A captured zebra", "--tag", "from-prompt")
    ana.store("My zebra", "--project", "user")
    ana.store("A diary", "--project", "zebra")
    visible = ana.texts()

    ana.connect()

    assert server.texts() == [DEPLOY]
    assert find_files(server.folder, "zebra") == []
    assert ana.texts() == visible
    assert ana.texts("--retracted") == ["A retracted zebra"]
    after = ana.find(DEPLOY)
    assert after["meta"] == {"ticket": 7}
    for name in ("type", "tags", "key", "pinned", "valid_from"):
        assert after[name] == before[name]


def test_nothing_changes_without_confirmation(ana, server):
    ana.store(DEPLOY)
    code, output = ana.run("connect", server.url, "--key", ana.key)
    assert code == 1
    assert DEPLOY in output
    assert server.texts() == []
    assert list_bindings() == []
    assert not settings.load().private_db.exists()


@pytest.mark.parametrize(("typed", "uploaded"), [(b"y\n", [DEPLOY]), (b"n\ny\n", [])])
def test_a_terminal_asks_for_the_key_and_the_upload(ana, server, monkeypatch, typed, uploaded):
    ana.store(DEPLOY)
    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    monkeypatch.setattr("click.termui.hidden_prompt_func", lambda _: ana.key)
    assert ana.run("connect", server.url, typed=typed)[0] == 0
    assert server.texts() == uploaded
    assert ana.texts() == [DEPLOY]


def test_a_joiner_neither_doubles_nor_replaces_the_teams_facts(ana, bo, server):
    for person in (ana, bo):
        person.store(DEPLOY)
        person.store(INVOICES)
        person.ask("import", "--discover", "--yes")
    ana.store("The port is 80", "--key", "port")
    bo.store("The port is 81", "--key", "port")
    bo.store("The port is 82", "--key", "port")
    ana.connect()
    ana.ask("retract", ana.find(INVOICES)["id"])
    shared = server.texts()

    (report,) = bo.connect()["reports"]

    assert len(shared) == 4
    assert server.texts() == shared
    assert [fact["content"] for fact in report["private"]] == [INVOICES, "The port is 82"]
    assert bo.texts() == sorted([*shared, INVOICES, "The port is 82"])


def test_reconnecting_does_not_undo_the_teams_changes(ana, bo, server):
    for text in (DEPLOY, INVOICES, "A password hint"):
        ana.store(text)
    edited = ana.store("Builds take an hour")
    ana.connect()
    bo.connect()
    bo.ask("revise", bo.find(DEPLOY)["id"], "We deploy daily")
    bo.ask("retract", bo.find(INVOICES)["id"])
    server.call(ForgetFact(id=bo.find("hint")["id"]))
    ana.ask("disconnect")
    assert ana.texts() == ["Builds take an hour"]
    ana.ask("revise", edited, "Builds take a day")

    ana.connect()

    assert server.texts() == ["Builds take an hour", "We deploy daily"]
    assert ana.texts() == ["Builds take a day", *server.texts()]


def test_stores_during_the_upload_are_neither_lost_nor_doubled(ana, server, monkeypatch):
    ana.store(DEPLOY)
    send = Client.send_request

    def store_elsewhere():
        server.store(DEPLOY)
        with cortex.open() as memory:
            memory.store(INVOICES)

    async def interleave(client, request, **options):
        if isinstance(request, StoreFacts):
            monkeypatch.setattr(Client, "send_request", send)
            await asyncio.to_thread(store_elsewhere)
        return await send(client, request, **options)

    monkeypatch.setattr(Client, "send_request", interleave)
    ana.connect()
    assert server.texts() == [INVOICES, DEPLOY]
    assert ana.texts() == [INVOICES, DEPLOY]


def test_a_fact_that_the_server_refuses_stays_private(ana, tmp_path):
    with closing(Site(tmp_path / "strict", "node", store_personal="refuse").serve()) as strict:
        ana.store(DEPLOY)
        ana.store("Billing questions go to maria.huber@gmail.com")
        ana.ask("connect", strict.url, "--key", strict.make_key(), "--yes", code=1)
        assert strict.texts() == [DEPLOY]
        assert len(ana.texts()) == 2


# Kills itself at its Nth step: after a request or a commit, or before it replaces a file.
KILLED_PROGRAM = """
import itertools, os, sys
from cortex.cli.main import main
from cortex.client.client import Client
from cortex.ops.journal import LocalJournal
steps = itertools.count()
def step():
    if next(steps) == int(sys.argv[1]):
        os.kill(os.getpid(), 9)
def count(function):
    async def counted(*arguments, **options):
        result = await function(*arguments, **options)
        step()
        return result
    return counted
Client.send_request = count(Client.send_request)
LocalJournal.commit = count(LocalJournal.commit)
sys.addaudithook(lambda event, _: event == "os.rename" and step())
main(sys.argv[2:])
"""


@pytest.mark.parametrize(
    "step", [step if step % 15 == 10 else pytest.param(step, marks=pytest.mark.soak) for step in range(4, 38)]
)
def test_a_killed_connect_can_be_repeated(ana, server, step):
    ana.ask("pin", ana.store(DEPLOY))
    ana.store("A captured rule", "--tag", "from-prompt")
    ana.ask("import", "--discover", "--yes")
    before = ana.texts()
    command = [sys.executable, "-c", KILLED_PROGRAM, str(step), "connect", server.url, "--key", ana.key, "--yes"]
    if forked.run(command, check=False, timeout=120).returncode == 0:
        pytest.skip("the command has fewer steps")
    assert set(ana.texts()) == set(before)

    ana.connect()

    assert ana.texts() == before
    assert server.texts() == before[1:]
    assert ana.find(DEPLOY)["pinned"]


@pytest.mark.parametrize("options", [(), ("--no-upload",)])
def test_following_moves_to_the_server_and_back(ana, server, options):
    (ana.clone / "CLAUDE.local.md").write_text("# Mine\n\nMy sandbox is called zebra.\n")
    notes = ana.home / "notes.md"
    notes.write_text("# Notes\n\nThe zebra ticket is open.\n")
    ana.ask("import", "--discover", "--yes")
    ana.ask("import", "--follow", notes)
    before = ana.texts()
    ana.connect(*options)
    assert ana.texts() == before

    ana.publish(RULES.replace("22", "24"))
    notes.write_text("# Notes\n\nThe zebra ticket is closed.\n")
    assert "closed" in ana.find("ticket")["content"]
    assert ("24" in ana.find("Node")["content"]) == (not options)
    assert bool(server.texts()) == (not options)
    assert find_files(server.folder, "zebra") == []
    assert find_files(settings.load().home, "Node 24") == []

    ana.ask("disconnect")
    assert ana.texts() == [text.replace("22", "24").replace("open", "closed") for text in before]


def test_drafts_and_unpublished_files_stay_on_this_machine(ana, server):
    (ana.clone / "AGENTS.md").write_text(RULES.replace("Node 22", "a zebra"))
    (ana.clone / "CLAUDE.md").write_text("# Style\n\nName every test after a zebra.\n")
    (ana.clone / "plan.md").write_text("# Plan\n\nThe zebra launch is in May.\n")
    ana.git("add", "CLAUDE.md", "plan.md")
    ana.git("commit", "-qm", "Add a style and a plan")
    ana.ask("import", "--discover", "--yes")
    ana.ask("import", "--follow", "plan.md")
    expected = [text.replace("on a zebra", "on Node 22") for text in ana.texts()]

    ana.connect()
    assert ana.texts("--every") == expected
    (ana.clone / "AGENTS.md").write_text(RULES)
    (ana.clone / "plan.md").touch()
    assert ana.texts() == expected
    assert find_files(server.folder, "zebra") == []

    ana.git("update-ref", "refs/remotes/origin/main", "HEAD")
    assert ana.texts() == expected
    assert server.texts() == expected


def test_a_lagging_clone_gets_the_teams_version(ana, bo, server):
    ana.publish(RULES.replace("22", "24"))
    for person in (ana, bo):
        person.ask("import", "--discover", "--yes")
        person.connect()
    assert bo.texts() == server.texts()
    assert "Node 24" in bo.find("Node")["content"]


def test_a_problem_of_several_files_is_reported_once(ana, bo):
    for person, version in ((ana, "24"), (bo, "26")):
        (person.clone / "CLAUDE.md").write_text("# Style\n\nName every test after its promise.\n")
        person.git("add", "CLAUDE.md")
        person.publish(RULES.replace("22", version))
        person.ask("import", "--discover", "--yes")
    bo.git("fetch", "-q", str(ana.clone), "main")
    ana.connect()

    (report,) = bo.connect(code=1)["reports"]
    (problem,) = report["problems"]
    assert "and 1 other file: the shared text is kept" in problem


def test_a_private_fact_is_not_shared_if_the_teams_newer_value_would_hide_it(ana, bo, server):
    older = bo.store("Staging runs on the blue host", "--key", "staging")
    ana.store("Staging runs on the green host", "--key", "staging")
    ana.connect()
    bo.connect()

    code, output = bo.run("private", "share", older)
    assert code == 1
    assert "newer value" in output
    assert bo.find("blue")["id"] == older

    bo.ask("revise", bo.find("green")["id"], "Staging runs on the blue host")
    bo.ask("retract", older)
    assert server.texts() == ["Staging runs on the blue host"]
    assert bo.texts() == server.texts()


def test_the_pin_of_a_section_is_uploaded(ana):
    ana.ask("import", "--discover", "--yes")
    ana.ask("pin", ana.find("Node")["id"])
    ana.connect()
    assert ana.find("Node")["pinned"]


@pytest.mark.parametrize("is_retracted", [False, True])
def test_team_files_are_uploaded_unless_one_was_retracted(ana, server, is_retracted):
    ana.ask("share", ana.store(DEPLOY), ana.store(INVOICES))
    ana.git("add", ".")
    ana.publish(RULES)
    ana.ask("share", "--follow")
    if is_retracted:
        ana.ask("retract", ana.find(INVOICES)["id"])
    before = ana.texts()
    ana.connect()
    assert ana.texts() == before
    assert server.texts() == ([] if is_retracted else before)


@pytest.mark.parametrize("removal", ["forget", "retract"])
def test_removed_lines_of_a_file_are_not_uploaded(ana, server, removal):
    ana.ask("import", "--discover", "--yes")
    ana.ask(removal, ana.find("migration")["id"])
    before = ana.texts()
    ana.connect(code=1)
    heading = "\n## Speed\n" if removal == "retract" else ""  # an edit of the retracted section would bring it back
    ana.publish(f"{RULES}{heading}\nReviews are quick.\n")
    assert ana.texts() == before
    assert find_files(server.folder, "migration script") == []

    ana.publish(RULES.partition("## Review")[0])
    assert ana.texts() == before
    assert server.texts() == before


def test_a_file_stays_followed_after_a_section_is_forgotten_on_the_server(ana):
    ana.ask("import", "--discover", "--yes")
    ana.connect()
    ana.ask("forget", ana.find("migration")["id"])
    ana.publish(RULES.replace("22", "24"))
    assert ana.texts() == [ana.find("Node 24")["content"]]
    assert find_files(settings.load().home, "migration script") == []


@pytest.mark.parametrize(
    ("command", "is_forgotten_there"),
    [
        ("forget SERVER", False),
        ("forget SERVER", True),
        ("forget LOCAL", False),
        ("forget LOCAL", True),
        ("forget-many SERVER", True),
        ("forget --containing draft", False),
        ("forget --containing zebra --all-projects", False),
        (f"project delete {SHOP}", False),
    ],
)
def test_forget_covers_the_server_and_the_local_history(ana, server, command, is_forgotten_there):
    local_id = ana.store("A zebra draft")
    ana.ask("revise", local_id, "A finished zebra")
    ana.key = server.make_key(scopes=["admin"])
    ana.connect()
    server_id = ana.find("zebra")["id"]
    if is_forgotten_there:
        server.call(ForgetFact(id=server_id))

    receipt = ana.ask(*command.replace("SERVER", server_id[-8:]).replace("LOCAL", local_id[-8:]).split(), "--yes")

    assert receipt.get("facts", 1) == 1
    assert server.texts() == []
    assert find_files(ana.home, "zebra") == []


def test_forget_at_a_terminal_shows_the_copy_that_remains(ana, server, monkeypatch):
    ana.store(DEPLOY)
    ana.connect()
    server_id = server.call(ForgetFact(id=ana.find(DEPLOY)["id"])).id
    monkeypatch.setattr(terminal, "is_terminal", lambda _: True)
    assert DEPLOY in ana.run("forget", server_id, typed=b"y\n")[1]
    assert find_files(ana.home, DEPLOY) == []


def test_forget_after_disconnect_names_the_servers_copy(ana, server):
    fact_id = ana.store(DEPLOY)
    ana.connect()
    ana.ask("disconnect")
    assert ana.ask("forget", fact_id, code=1)["servers_left"] == [server.url]
    ana.connect()
    ana.ask("forget", fact_id)
    assert server.texts() == []


def test_keys_are_checked_first(ana, server):
    ana.key = "ctx_wrong"
    assert ana.connect(code=1)["error"]["kind"] == "unauthenticated"
    ana.key = server.make_key(projects=["bank/*"])
    assert ana.connect(code=1)["error"]["kind"] == "forbidden"
    assert not settings.load().db.exists()


def test_a_read_only_key_uploads_nothing(ana, server):
    server.store(INVOICES)
    ana.store(DEPLOY)
    ana.key = server.make_key(scopes=["read"])
    assert ana.connect()["read_only"]
    assert ana.texts() == [INVOICES, DEPLOY]


def test_the_agent_of_a_limited_key_is_recorded(ana, server, monkeypatch):
    monkeypatch.setenv("CORTEX_AGENT", "codex")
    ana.store(DEPLOY)
    ana.key = server.make_key(agent="robot", projects=["acme/*"])
    assert ana.connect("--projects", "acme/*")["agent"] == "robot"
    ana.store(INVOICES)
    assert server.texts() == [INVOICES, DEPLOY]


def test_a_new_key_replaces_the_old_one_in_all_its_projects(ana, server, monkeypatch):
    ana.connect("--projects", "acme/*")
    ana.ask("connect", f"{server.url}/", "--projects", "tools", "--yes")
    server.call(RevokeKey(id=server.call(ListKeys()).keys[0].id))
    assert "saved API key was refused" in ana.run("connect", server.url, "--yes")[1]
    monkeypatch.setenv("CORTEX_KEY", server.make_key())
    ana.ask("connect", server.url, "--yes")
    assert list_bindings() == [("tools", "acme/*")]
    assert ana.texts("--project", "tools") == []


def test_refusals(ana, server, monkeypatch):
    ana.connect("--projects", "acme/*")
    monkeypatch.setenv("CORTEX_KEY", ana.key)
    other = f"{server.url}/other"
    refusals = {
        "connect claude": "cortex install",
        f"connect {other} --projects bank/pay": "needs an API key",
        f"connect {other}": "second server",
        f"connect {other} --projects */pay": "second server",
        f"connect {server.url} --project user": "personal",
        f"connect {server.url} --project *": "pattern",
        f"connect {server.url} --db other.db": "omit --db",
        f"hub set {server.url}": "cortex disconnect",
        "cluster init": "cortex disconnect",
        f"cluster join --peers {server.url.removeprefix('http://')}": "cortex disconnect",
        "disconnect": "part of the pattern",
        "disconnect --projects bank/pay": "not connected",
    }
    for command, message in refusals.items():
        assert message in ana.run(*command.split())[1]
    assert list_bindings() == [("acme/*",)]
    monkeypatch.setenv("CORTEX_URL", server.url)
    assert "CORTEX_URL" in ana.connect(code=1)["error"]["message"]


def test_a_device_and_its_hub_refuse(ana, bo, server, monkeypatch):
    ana.ask("hub", "set", server.url, "--key", ana.key)
    ana.ask("hub", "sync")
    assert "on a device" in ana.connect(code=1)["error"]["message"]
    monkeypatch.setenv("CORTEX_DB", str(server.db))
    assert "on a hub" in bo.connect(code=1)["error"]["message"]


def test_a_repository_only_suggests_its_server(ana, server):
    (ana.clone / ".cortex.toml").write_text(f'suggested_server = "{server.url}"\n')
    assert f"`cortex connect {server.url}`" in ana.run("connect", "--key", ana.key, "--yes")[1]
    assert list_bindings() == []


def test_claiming_a_connected_name_needs_consent(ana):
    (ana.clone / ".cortex.toml").write_text('project = "bank-pay"\n')
    ana.connect("--projects", "bank-*")
    assert "cortex config allow" in ana.run("list")[1]
    ana.ask("config", "allow")
    assert ana.texts() == []


def test_connecting_in_a_repository_consents_to_its_name(ana):
    (ana.clone / ".cortex.toml").write_text('project = "bank-pay"\n')
    ana.connect()
    assert ana.texts() == []


def test_restoring_an_earlier_backup_keeps_the_connection(ana, tmp_path):
    ana.store(DEPLOY)
    ana.store("A captured rule", "--tag", "from-prompt")
    ana.store("A private note", "--private")
    ana.ask("backup", tmp_path / "backup.db")
    before = ana.texts()
    ana.connect()

    ana.ask("restore", tmp_path / "backup.db")

    assert list_bindings() == [(SHOP,)]
    assert ana.texts() == before


def test_a_restore_names_the_facts_that_a_connection_hides(ana, bo, tmp_path):
    bo.store(DEPLOY)
    bo.ask("backup", tmp_path / "backup.db")
    ana.connect()
    assert "hides 1 local fact" in ana.run("restore", tmp_path / "backup.db")[1]
    assert "hides 1 local fact" in ana.run("doctor")[1]
    ana.connect()
    assert ana.texts() == [DEPLOY]


def test_a_restore_on_a_new_machine_names_the_server(ana, bo, server, tmp_path):
    ana.store(DEPLOY)
    ana.connect()
    ana.ask("backup", tmp_path / "backup.db")
    server.call(ForgetFact(id=ana.find(DEPLOY)["id"]))
    assert find_files(tmp_path, ana.key) == ["cortex.db.connections"]
    assert f"cortex connect {server.url}" in bo.run("restore", tmp_path / "backup.db")[1]

    for words in (["recall"], ["search", "deploy"], ["store", "Releases need two approvals"]):
        code, output = bo.run(*words)
        assert code != 0
        assert f"cortex connect {server.url}" in output
        assert DEPLOY not in output
    assert f"cortex connect {server.url}" in bo.run("status")[1]
    bo.store("A personal note", "--project", "diary")
    bo.connect()
    assert server.texts() == []
    assert bo.texts() == []


def test_a_restored_connection_can_be_left_without_its_key(ana, bo, tmp_path):
    ana.store(DEPLOY)
    ana.connect()
    ana.ask("backup", tmp_path / "backup.db")
    bo.run("restore", tmp_path / "backup.db")

    assert "may include facts that the team has recently removed" in bo.run("disconnect")[1]
    assert bo.texts() == [DEPLOY]


def test_connecting_a_former_name_moves_no_private_facts(ana, server):
    for old, new in ((SHOP, "acme/store"), ("diary", "journal")):
        server.store(DEPLOY, project=old)
        server.call(RenameProject(old=old, new=new))
        ana.store("A private note", "--private", "--project", old)
    ana.ask("import", "--discover", "--yes")

    ana.connect()

    assert "A private note" in ana.texts()
    assert ana.texts("--project", "diary") == ["A private note"]
    ana.publish(RULES.replace("22", "24"))
    assert ana.find("Node 24")["project"] == "acme/store"


def test_disconnect_reunites_a_renamed_project(ana, server):
    ana.store(DEPLOY)
    ana.store("A private note", "--private")
    ana.ask("import", "--discover", "--yes")
    before = ana.texts()
    ana.connect("--projects", "acme/*")
    server.call(RenameProject(old=SHOP, new="acme/store"))
    assert ana.texts() == before

    assert ana.ask("disconnect", "--projects", "acme/*")["notes"] == []
    assert ana.texts() == before


def test_disconnect_says_how_to_reunite_a_project_without_a_folder(ana, server):
    ana.store(DEPLOY, "--project", "acme/tools")
    ana.store("A private note", "--private", "--project", "acme/tools")
    ana.connect("--projects", "acme/*")
    server.call(RenameProject(old="acme/tools", new="acme/kit"))
    ana.ask("list", "--project", "acme/tools")

    command = "project rename acme/kit acme/tools --join"
    assert command in ana.run("disconnect", "--projects", "acme/*")[1]
    ana.ask(*command.split())
    assert len(ana.ask("list", "--project", "acme/tools")["facts"]) == 2


def test_a_followed_table_with_other_projects_is_not_uploaded(ana, server):
    (ana.clone / "notes.csv").write_text("content,project\nDear diary,ana/diary\n")
    ana.git("add", "notes.csv")
    ana.publish(RULES)
    ana.ask("import", "notes.csv", "--follow", "--project", SHOP)

    ana.connect(code=1)

    assert server.texts() == []
    assert len(ana.texts()) == 1


def test_a_server_cannot_connect_to_itself(ana, bo, server, monkeypatch):
    bo.connect()
    fact_id = bo.store(DEPLOY)
    bo.ask("retract", fact_id)
    with monkeypatch.context() as patch:
        patch.setenv("CORTEX_DB", str(server.db))
        output = ana.run("connect", server.url, "--key", ana.key, "--yes")[1]
    assert bo.ask("show", fact_id)["content"] == DEPLOY
    assert "its own server" in output
