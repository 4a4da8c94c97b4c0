"""The dashboard, MCP, code memory, the activity record and the review follow a project's connection."""

import asyncio
import html
import json
import os
import re
import subprocess
from contextlib import closing, contextmanager

import httpx2
import pytest
from tests.client.connected import DIARY, PAY, SHOP, laptop
from tests.mcp.client import START, ToolError, connect_client

from cortex import settings
from cortex.client.opening import open_routed_app
from cortex.requests import ListKeys, SetRole
from cortex.server.dashboard import fact_list_page
from cortex.server.dashboard.link_login import LinkLogin
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.routes import DashboardRoutes
from cortex.settings.connections import locate_connections

__all__ = ["laptop"]

TEAM = "Team parcels ship on Monday"
OTHER_TEAM = "Bank parcels need a signature"
PERSONAL = "Gift parcels hide in the attic"
PRIVATE = "Test parcels use my own account"
COPY = "Outdated copy about parcels"


@pytest.fixture
def ids(laptop):
    return {
        TEAM: laptop.acme.store(TEAM, project=SHOP).id,
        OTHER_TEAM: laptop.bank.store(OTHER_TEAM, project=PAY).id,
        PERSONAL: laptop.ask(DIARY, "store", PERSONAL)["id"],
        PRIVATE: laptop.ask(SHOP, "store", PRIVATE, "--private")["id"],
    }


@contextmanager
def open_dashboard(laptop, folder):
    """Yield a function that returns a page, after it has posted a form if there is one."""
    laptop.enter(folder)
    with closing(open_routed_app(settings.load(), face="dashboard")) as app, asyncio.Runner() as runner:
        login = LinkLogin(app, 80, checks_user=False)
        transport = httpx2.ASGITransport(DashboardRoutes(app, login, LoadSampler(app.context.database)))
        host = login.link.partition(":80/")[0]
        client = httpx2.AsyncClient(transport=transport, base_url=host, headers={"origin": host}, follow_redirects=True)

        def visit(path, **form):
            response = runner.run(client.request("POST" if form else "GET", path, data=form))
            assert response.status_code == 200, response.text.partition("<main")[2]
            return html.unescape(re.sub("</?mark>", "", response.text))

        visit(login.link)
        yield visit


def list_shown(text):
    return {fact for fact in (TEAM, OTHER_TEAM, PERSONAL, PRIVATE, COPY) if fact in text}


def commit(laptop, folder, date="2020-01-01T00:00:00Z"):
    git = ["git", "-C", laptop.home / folder, "-c", "user.name=Ana", "-c", "user.email=ana@git.invalid"]
    subprocess.run([*git, "add", "-A"], check=True)
    subprocess.run([*git, "commit", "-qm", "Change"], check=True, env=os.environ | {"GIT_COMMITTER_DATE": date})


@pytest.mark.usefixtures("ids")
def test_dashboard_shows_each_project_from_its_own_place(laptop):
    expected = {SHOP: {TEAM, PRIVATE}, PAY: {OTHER_TEAM}, DIARY: {PERSONAL}, "": {TEAM, PRIVATE, PERSONAL}}
    with open_dashboard(laptop, SHOP) as visit:
        for project, facts in expected.items():
            for page in ("/?", "/facts?", "/search?q=parcels&"):
                assert list_shown(visit(f"{page}project={project}")) == facts
            for page in ("", "review", "graph", "activity", "ledger", "agents", "server"):
                assert not re.search(f"{COPY}|page failed", visit(f"/{page}?project={project}"))
        assert f"It leaves out {laptop.bank.url}" in visit("/")
        assert 'href="/search?project=bank%2Fpay"' in visit(f"/search?q=parcels&project={SHOP}")
    with open_dashboard(laptop, DIARY) as visit:
        assert list_shown(visit("/facts") + visit("/facts.csv") + visit("/")) - {PRIVATE} == {PERSONAL}
    assert not re.search(f"{PAY}|{DIARY}", laptop.read_sent(laptop.acme))
    assert not re.search(f"{SHOP}|{DIARY}", laptop.read_sent(laptop.bank))


def test_dashboard_shows_local_facts_while_the_server_is_away(laptop, ids, monkeypatch):
    monkeypatch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", ())
    laptop.acme.online = False
    with open_dashboard(laptop, SHOP) as visit:
        for page in ("/", "/facts", "/search?q=parcels"):
            text = visit(page)
            assert list_shown(text) == {PRIVATE, PERSONAL}
            assert "This page is incomplete" in text
        assert "This page is incomplete" in visit("/graph")
        assert PRIVATE in visit(f"/facts/{ids[PRIVATE]}")
        laptop.acme.online = True
        assert "incomplete" not in visit("/")


@pytest.mark.usefixtures("ids")
def test_dashboard_filters_and_pages_a_servers_facts(laptop, monkeypatch):
    monkeypatch.setattr(fact_list_page, "FACTS_PER_PAGE", 2)
    with open_dashboard(laptop, SHOP) as visit:
        assert list_shown(visit("/facts?q=monday")) == {TEAM}
        assert list_shown(visit("/facts?sharing=private")) == {PRIVATE}
        first = visit("/facts?sort=longest")
        assert list_shown(first) == {PRIVATE, PERSONAL}
        assert list_shown(visit(re.findall(r'href="([^"]+)" rel="next"', first)[0])) == {TEAM}


def test_dashboard_changes_a_fact_of_the_second_team(laptop, ids):
    address = f"/facts/{ids[OTHER_TEAM]}?project={PAY}"
    (key,) = laptop.bank.call(ListKeys()).keys
    laptop.bank.call(SetRole(person=key.name, role="maintainer"))  # a contributor erases only their own text
    with open_dashboard(laptop, SHOP) as visit:
        page = visit(address, action="vote_for", revision="1")
        for link in re.findall(r'href="(/(?:facts|votes)/[^"]+)"', page):
            visit(link)
        visit(address, action="edit", revision="1", content="Two signatures")
        assert laptop.bank.texts() == ["Two signatures"]
        visit(address, action="forget", revision="2", confirmed="1")
    assert laptop.bank.texts() == []
    assert ids[OTHER_TEAM] not in laptop.read_sent(laptop.acme)


def test_anchors_are_resolved_and_checked_in_the_local_worktree(laptop, monkeypatch):
    monkeypatch.setenv("CORTEX_CODE_WORKER", "off")
    source = laptop.home / SHOP / "post.py"
    source.write_text("def ship_parcel():\n    return 1\n\n\ndef weigh():\n    return 5\n")
    commit(laptop, SHOP)
    fact = laptop.ask(SHOP, "store", TEAM, "--at", "post.py:ship_parcel")
    assert fact["anchors"][0]["state"] == "fresh"
    assert laptop.acme.texts() == [TEAM]
    laptop.ask(SHOP, "store", f"{COPY} and code", "--at", "post.py:ship_parcel", "--db", settings.load().db)
    source.write_text(source.read_text().replace("1", "2"))
    reads = ("search parcels", "recall", "recall parcels", f"show {fact['id']}", "code facts", "code show ship_parcel")
    for command in reads:
        output = laptop.run(SHOP, *command.split())[1]
        assert list_shown(output) == {TEAM}, output
        assert "stale" in output
    assert laptop.ask(SHOP, "revise", fact["id"], "--confirm")["anchors"][0]["state"] == "fresh"
    assert laptop.ask(SHOP, "revise", fact["id"], "--at", "post.py:weigh")["anchors"][0]["name"] == "weigh"
    assert laptop.ask(SHOP, "store", "Never call `ship_parcel` twice")["anchors"][0]["name"] == "ship_parcel"


def test_work_session_records_a_private_episode(laptop, monkeypatch):
    monkeypatch.setenv("CORTEX_CODE_WORKER", "off")
    (laptop.home / SHOP / "post.py").write_text("RATE = 1\n")
    commit(laptop, SHOP)
    laptop.ask(SHOP, "private", "enable", "--episodes", "shared")
    laptop.ask(SHOP, "session", "start", "rates", "--purpose", "Raise the rates")
    laptop.ask(SHOP, "session", "abandon", "rates")
    assert [episode["task"] for episode in laptop.ask(SHOP, "episode", "list")["episodes"]] == ["Raise the rates"]
    assert laptop.acme.texts() == []


def test_sessions_of_a_file_come_from_the_server_and_the_private_database(laptop, monkeypatch):
    monkeypatch.setenv("CORTEX_CODE_WORKER", "off")
    (laptop.home / SHOP / "post.py").write_text("RATE = 1\n")
    commit(laptop, SHOP)
    laptop.ask(SHOP, "private", "enable", "--episodes", "shared")
    meta = json.dumps({"changes": [{"files": ["post.py"]}]})
    for task, options in (("Raise the rates", ()), ("Lower the fees", ("--private",))):
        episode = ("--type", "episode", "--key", f"session {task[0]}", "--meta", meta)
        laptop.ask(SHOP, "store", f"{task}\nSession in Codex", *episode, *options)

    for command in (("recall", "post.py"), ("vfs", "history", "post.py")):
        assert [one["task"] for one in laptop.ask(SHOP, *command)["changes"]] == ["Lower the fees", "Raise the rates"]
    assert laptop.acme.texts() == ["Raise the rates\nSession in Codex"]


def test_review_and_audit_of_all_projects_keep_local_names_here(laptop):
    stale = {}
    for project, name in ((DIARY, "gifts"), (SHOP, "rates")):
        path = laptop.home / project / "tools" / f"{name}.py"
        path.parent.mkdir()
        path.write_text("print(1)\n")
        commit(laptop, project)
        stale[project] = laptop.ask(project, "store", f"Run `tools/{name}.py` before each release")["id"]
        path.unlink()
        commit(laptop, project, "2090-01-01T00:00:00Z")
    for command in ("review", "audit", "list --stale"):
        output = laptop.run(SHOP, *command.split(), "--all-projects", "--json")[1]
        assert {project for project in stale if stale[project] in output} == {DIARY, SHOP}, output
    decided = laptop.ask(SHOP, "review", "--all-projects", "--kind", "stale", "--decide", "retract", "--yes")
    assert laptop.ask(SHOP, "list", "--all-projects")["facts"] == []
    laptop.ask(SHOP, "review", "--undo", *(outcome["undo"] for outcome in decided["outcomes"]))
    assert len(laptop.ask(SHOP, "list", "--all-projects")["facts"]) == 2
    assert not re.search(f"gifts|{DIARY}|{stale[DIARY][-8:]}", laptop.read_sent(laptop.acme))
    assert laptop.read_sent(laptop.bank) == ""


def test_review_decides_a_named_project_on_its_server(laptop):
    fact = laptop.acme.store(TEAM, project=SHOP)
    assert laptop.ask(PAY, "review", "--project", SHOP, "--kind", "new", "--decide", "retract", "--yes")["ok"]
    assert laptop.acme.texts() == []
    assert fact.id[-8:] not in laptop.read_sent(laptop.bank)


def test_mcp_follows_a_connection_that_is_made_while_it_runs(laptop, ids):
    local = settings.load()
    connections = locate_connections(local)
    aside = connections.rename(laptop.home / "aside")
    variables = {"HOME": str(laptop.home), "CORTEX_DB": str(local.db), "CORTEX_EMBEDDER_KIND": "none"}
    code = f"from cortex.mcp import subscriptions; subscriptions.MCP_WATCH_SERVER_SECONDS = 0.1; {START}"
    with connect_client(laptop.home / SHOP, code=code, CORTEX_MCP_TOOLS="all", **variables) as client:
        assert COPY in client.text("cortex_search", {"query": "parcels"})
        aside.rename(connections)
        assert list_shown(client.text("cortex_search", {"query": "parcels", "all_projects": True})) == {
            TEAM,
            PRIVATE,
            PERSONAL,
        }
        assert list_shown(client.text("cortex_search", {"query": "parcels", "project": PAY})) == {OTHER_TEAM}
        assert list_shown(str(client.ask("prompts/get", {"name": "recall_briefing"}))) == {TEAM, PRIVATE}
        assert client.call("cortex_store", {"content": "Labels are printed at noon"})["actor"].startswith("line-client")
        assert client.call("cortex_forget", {"id": ids[TEAM][-8:]}) == ToolError("invalid")
        assert client.call("cortex_vote", {"id": ids[TEAM], "vote": 1})["agent"].startswith("line-client")
        resource = {"uri": "cortex://projects/acme%2Fshop"}
        assert list_shown(str(client.ask("resources/read", resource))) == {TEAM, PRIVATE}
        client.ask("resources/subscribe", resource)
        laptop.acme.store("Returns are free", project=SHOP)
        assert client.receive()["method"] == "notifications/resources/updated"
    assert list_shown(str(laptop.ask(SHOP, "activity", "--full"))) == {TEAM, PRIVATE, PERSONAL}
    assert [text for text in ids if ids[text] in laptop.read_sent(laptop.acme)] == [TEAM]


def test_mcp_says_that_a_fork_is_still_connected(laptop):
    command = ["git", "remote", "set-url", "origin", "git@git.invalid:ana/fork.git"]
    subprocess.run(command, cwd=laptop.home / SHOP, check=True)
    variables = {"HOME": str(laptop.home), "CORTEX_DB": str(settings.load().db), "CORTEX_EMBEDDER_KIND": "none"}
    with connect_client(laptop.home / SHOP, **variables) as client:
        assert "still go to the server" in client.text("cortex_search", {"query": "parcels"})
