"""A session without hooks is told of changes to its facts in a tool result."""

import asyncio
from contextlib import ExitStack, closing

import httpx2
import pytest
from tests.client.connected import DIARY, PAY, SHOP
from tests.client.connected import laptop as laptop  # noqa: PLC0414 - a fixture
from tests.mcp.client import INITIALIZE, START, connect_client

import cortex
from cortex import settings
from cortex.client.client import Client
from cortex.client.opening import open_routed_app
from cortex.errors import Unavailable
from cortex.mcp import corrections
from cortex.memory.prompts.hook_query import CORRECTIONS_MAX
from cortex.requests import ListActivity, RetractFact, ReviseFact, ShowFact
from cortex.sessions.activity.events import make_fact_ref
from nodes import run_server

OLD = "Backups are compressed after a week."
NEW = "Backups are deleted after a week."
HEADING = "Cortex: facts that you received earlier have changed."
BACKUPS = {"query": "backups", "limit": 30}
OTHER = {"query": "parcels"}
EAGER = f"from cortex.mcp import corrections; corrections.SERVER_CHECK_SECONDS = 0; {START}"

CHANGES = {
    "retract": (lambda memory, fact: memory.retract(fact.id), "was retracted"),
    "replace": (lambda memory, fact: memory.store(NEW, replaces=[fact.id]), "was replaced. Now: "),
    "key": (lambda memory, _: memory.store(NEW, key="backups"), "was replaced. Now: "),
    "revise": (lambda memory, fact: memory.revise(fact.id, content=NEW), "was reworded. Now: "),
    "forget": (lambda memory, fact: memory.forget(fact.id), "was forgotten"),
}


@pytest.fixture(autouse=True)
def _no_embedder(monkeypatch):
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")


@pytest.fixture
def memory(tmp_path):
    with cortex.open(tmp_path / "memory.db", project="work", home=tmp_path / ".cortex") as opened:
        yield opened


@pytest.fixture
def agent(tmp_path, memory):
    with connect_client(tmp_path, CORTEX_PROJECT="work", CORTEX_MCP_TOOLS="all", CORTEX_EMBEDDER_KIND="none") as client:
        yield client


@pytest.mark.parametrize("change", CHANGES)
def test_next_result_begins_with_the_notice_once(memory, agent, change):
    apply, phrase = CHANGES[change]
    fact = memory.store(OLD, key="backups")
    assert OLD in agent.text("cortex_search", BACKUPS)

    apply(memory, fact)
    told = agent.result("cortex_search", OTHER)
    after = agent.result("cortex_search", OTHER)

    text = told["content"][0]["text"]
    assert text.startswith(HEADING)
    assert f"- [{fact.id[-8:]}] {phrase}" in text
    assert OLD not in text
    assert text.partition("\n\n")[2] == after["content"][0]["text"]
    assert told["structuredContent"].keys() == after["structuredContent"].keys()
    assert fact.id[-8:] not in str(told["structuredContent"])
    assert HEADING not in agent.text("cortex_show", {"id": fact.id})
    memory.store("The office is in Turku.")
    assert HEADING not in agent.text("cortex_search", OTHER)


@pytest.mark.parametrize("change", ["retract", "forget", "revise", "replaces", "key"])
def test_own_change_is_not_told(memory, agent, change):
    fact = memory.store(OLD, key="backups")
    agent.text("cortex_search", BACKUPS)
    calls = {
        "retract": ("cortex_retract", {"id": fact.id[-8:]}),
        "forget": ("cortex_forget", {"id": fact.id}),
        "revise": ("cortex_revise", {"id": fact.id, "content": NEW}),
        "replaces": ("cortex_store", {"content": NEW, "replaces": [fact.id]}),
        "key": ("cortex_store", {"content": NEW, "key": "backups"}),
    }

    result = agent.result(*calls[change])

    assert not result["isError"]
    assert HEADING not in result["content"][0]["text"]
    assert HEADING not in agent.text("cortex_search", OTHER)
    if change not in {"retract", "forget"}:
        memory.retract(result["structuredContent"]["id"])
        assert "was retracted" in agent.text("cortex_search", OTHER)


def test_notice_skips_an_error_and_watches_the_new_text(memory, agent):
    fact = memory.store(OLD, private=True)
    agent.text("cortex_recall")
    memory.revise(fact.id, content=NEW)

    assert agent.text("cortex_show", {"id": "ffffffff"}).startswith("not_found")
    assert NEW in agent.text("cortex_search", OTHER)
    memory.retract(fact.id)
    assert "was retracted" in agent.text("cortex_search", OTHER)


def test_long_notice_continues_with_the_next_result(memory, agent):
    facts = [memory.store(f"Backups of app{number} use port {8000 + number}.") for number in range(CORRECTIONS_MAX + 2)]
    for fact in facts:
        agent.text("cortex_show", {"id": fact.id})
    for fact in facts:
        memory.retract(fact.id)

    counts = [agent.text("cortex_search", OTHER).count("was retracted") for _ in range(3)]

    assert counts == [CORRECTIONS_MAX, 2, 0]


def test_hosted_session_is_told_and_the_new_text_is_recorded(tmp_path):
    with (
        run_server(tmp_path) as node,
        cortex.open(node.url, key=node.key, project="here", home=tmp_path / "admin") as admin,
        httpx2.Client(base_url=node.url, headers={"authorization": f"Bearer {node.key}"}, timeout=60) as client,
    ):
        fact = admin.store(OLD)
        client.headers["accept"] = "application/json, text/event-stream"

        def send(method, **message):
            return client.post("/mcp", json={"jsonrpc": "2.0", "method": method, **message})

        def search(arguments):
            return send("tools/call", id=2, params={"name": "cortex_search", "arguments": arguments}).text

        client.headers["mcp-session-id"] = send("initialize", id=1, params=INITIALIZE).headers["mcp-session-id"]
        send("notifications/initialized")
        assert OLD in search(BACKUPS)
        admin.revise(fact.id, content=NEW)

        assert NEW in search(OTHER)
        assert HEADING not in search(OTHER)
        latest = admin.activity(fact=fact.id).reach.deliveries[0]

    assert (latest.tool, latest.revision, latest.is_shown) == ("correction", 2, True)


def test_client_with_a_private_database_is_told(tmp_path):
    with (
        run_server(tmp_path) as node,
        cortex.open(node.url, key=node.key, project="here", home=tmp_path / ".cortex") as own,
    ):
        facts = [own.store(OLD), own.store("Backups of my notes go to a stick.", private=True)]
        with connect_client(
            tmp_path,
            code=EAGER,
            CORTEX_DB=str(tmp_path / ".cortex" / "cortex.db"),
            CORTEX_URL=node.url,
            CORTEX_KEY=node.key,
            CORTEX_PROJECT="here",
        ) as agent:
            agent.text("cortex_search", BACKUPS)
            for fact in facts:
                own.retract(fact.id)

                texts = (agent.text("cortex_search", OTHER) for _ in range(200))

                assert any(f"[{fact.id[-8:]}] was retracted" in text for text in texts)


def test_connected_clone_is_told_and_the_new_text_is_recorded(laptop):
    fact = laptop.ask(SHOP, "store", OLD)
    variables = {"HOME": str(laptop.home), "CORTEX_DB": str(settings.load().db), "CORTEX_EMBEDDER_KIND": "none"}
    with connect_client(laptop.home / SHOP, code=EAGER, **variables) as agent:
        assert OLD in agent.text("cortex_search", BACKUPS)
        laptop.acme.call(ReviseFact(id=fact["id"], content=NEW))

        texts = (agent.text("cortex_search", OTHER) for _ in range(200))  # no call waits for the check

        assert any("was reworded" in text for text in texts)
        assert HEADING not in agent.text("cortex_search", OTHER)

    latest = laptop.acme.call(ListActivity(fact=fact["id"])).reach.deliveries[0]
    assert (latest.tool, latest.revision) == ("correction", 2)


class WatchedLaptop:
    """A watch of the laptop's facts, whose requests to servers a test can wait for."""

    def __init__(self, app):
        self.app = app
        self.watch = corrections.FactWatch(app.context.settings, app)

    async def receive(self, *facts):
        for fact in facts:
            self.watch.observe([make_fact_ref(await self.app.call(ShowFact(id=fact["id"])))], [], [])

    async def call(self):
        before = asyncio.all_tasks()
        self.watch.ask_servers(self.app.context)
        await asyncio.gather(*asyncio.all_tasks() - before)
        return (await self.watch.take_notice(self.app.context))[0]


@pytest.fixture
def session(laptop):
    with ExitStack() as stack:
        yield WatchedLaptop(stack.enter_context(closing(open_routed_app(settings.load(), face="mcp", project=SHOP))))


def test_each_server_gets_one_request_with_only_its_ids(laptop, session):
    places = [(SHOP,), (SHOP, "--private"), (PAY,), (DIARY,)]
    facts = [laptop.ask(project, "store", f"{OLD} {len(flags)}", *flags) for project, *flags in places]

    async def run():
        await session.receive(*facts[:2], facts[3])
        session.watch.observe([make_fact_ref(await laptop.bank.app.call(ShowFact(id=facts[2]["id"])))], [], [])
        for site, fact in ((laptop.acme, facts[0]), (session, facts[1]), (laptop.bank, facts[2]), (session, facts[3])):
            await site.app.call(RetractFact(id=fact["id"]))
        laptop._sent.clear()
        first = await session.call()
        session.watch.observe([make_fact_ref(await laptop.acme.app.call(ShowFact(id=facts[0]["id"])))], [], [])
        await session.call()
        return first

    assert asyncio.run(run()).count("was retracted") == 4
    for site, own in ((laptop.acme, facts[0]), (laptop.bank, facts[2])):
        assert laptop.read_sent(site).count("/v1/") == 1
        assert [fact for fact in facts if fact["id"] in laptop.read_sent(site)] == [own]


def test_failed_check_is_repeated(laptop, session, monkeypatch):
    fact = laptop.ask(SHOP, "store", OLD)
    sent = []

    async def refuse(_client, request, **_options):
        sent.append(request)
        raise Unavailable("away", reason="outage")

    async def run():
        await session.receive(fact)
        monkeypatch.setattr(corrections, "SERVER_CHECK_SECONDS", 0)
        monkeypatch.setattr(Client, "send_request", refuse)
        return [await session.call() for _ in range(3)]

    assert asyncio.run(run()) == ["", "", ""]
    assert len(sent) == 3


def test_slow_server_delays_no_result_and_its_late_text_is_not_quoted(laptop, session, monkeypatch):
    fact = laptop.ask(SHOP, "store", OLD)
    monkeypatch.setattr(corrections, "SERVER_CHECK_SECONDS", 0)

    async def run():
        await session.receive(fact)
        await laptop.acme.app.call(ReviseFact(id=fact["id"], content=NEW))
        before = asyncio.all_tasks()
        session.watch.ask_servers(session.app.context)
        assert await session.watch.take_notice(session.app.context) == ("", [])
        await asyncio.gather(*asyncio.all_tasks() - before)
        return (await session.watch.take_notice(session.app.context))[0]

    assert asyncio.run(run()).endswith("was reworded")
