"""An agent's first try works: guessed arguments and projects, updates of anchored facts, and work sessions."""

import asyncio
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest
from network_clients import session
from tests.mcp.client import Client, ToolError, connect_client

import cortex
from cortex.requests import CreateKey
from nodes import Node
from repositories import CodeHome, Repository

CHARGE = "def charge(card):\n    return gateway.submit(card.token, retries=3)\n"
CHANGED = CHARGE.replace("3", "5")
REFUND = "\n\ndef refund(order):\n    return order.lines[0].cancel()\n"
FILE = "src/pay/billing.py"
ADDRESS = f"{FILE}:charge"


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Repository]:
    options = {"db": tmp_path / "home/memory.db", "embedder_kind": "none", "mcp_tools": "all", "resident": "off"}
    with CodeHome(tmp_path / "home", **options) as home:
        repository = Repository(tmp_path / "checkout", home).write({FILE: CHARGE}).commit()
        repository.git("remote", "add", "origin", "https://git.example.org/acme/shop.git")
        yield repository


def start_agent(shop: Repository) -> AbstractContextManager[Client]:
    variables = {name: value for name, value in shop.home.environ.items() if name.startswith(("CORTEX_", "HOME"))}
    return connect_client(shop.root, **variables)


@pytest.fixture
def agent(shop: Repository) -> Iterator[Client]:
    with start_agent(shop) as client:
        yield client


def store(agent: Client, content: str, **arguments: object) -> Any:
    return agent.call("cortex_store", {"content": content, **arguments})


def search(agent: Client, query: str, **arguments: object) -> list[str]:
    return [hit["fact"]["content"] for hit in agent.call("cortex_search", {"query": query, **arguments})["hits"]]


def list_anchors(fact: dict[str, Any]) -> list[str]:
    return [f"{anchor['state']} {anchor['name']}" for anchor in fact["anchors"]]


def test_natural_arguments_are_understood(shop: Repository, agent: Client) -> None:
    shop.write({"other.py": CHANGED})
    fact = agent.call("cortex_store", {"text": "Deploys need a ticket", "category": "decision", "tag": "ops"})
    agent.call("cortex_store_batch", {"facts": [{"text": "Deploys run at noon"}]})

    assert (fact["type"], fact["tags"]) == ("decision", ["ops"])
    assert len(search(agent, "deploys")) == 2
    assert len(search(agent, "deploys", limit="1")) == 1
    assert search(agent, "deploys", type="decision") == ["Deploys need a ticket"]
    assert agent.text("cortex_recall", {"task": "noon"}) == agent.text("cortex_recall", {"query": "noon"})
    for arguments in ({}, {"name": "charge"}, {"symbol": "charge"}, {"name": ADDRESS}):
        source = agent.text("cortex_code_show", {"path": FILE, **arguments})
        assert "retries=3" in source
        assert "retries=5" not in source


def test_no_argument_is_dropped_silently(agent: Client) -> None:
    fact = store(agent, "Deploys need a ticket")

    assert "text and content have different values" in store(agent, "One", text="Two").text
    assert store(agent, "One", reason="Two") == ToolError("invalid")
    assert store(agent, "One", tree=3) == ToolError("invalid")
    assert agent.call("cortex_recall", {"limit": "few"}) == ToolError("invalid")
    assert agent.call("cortex_revise", {"id": fact["id"], "note": "Checked today"}) == ToolError("invalid")
    retracted = agent.result("cortex_retract", {"fact_id": fact["id"], "reason": "It was never true"})
    assert "`reason` was not stored" in retracted["content"][0]["text"]
    assert "`reason` was not stored" in retracted["structuredContent"]["notes"][-1]
    assert search(agent, "deploys") == []


def test_recall_limit_does_not_count_preferences(agent: Client) -> None:
    store(agent, "Keep answers short", type="preference")
    for content in ("Deploys need a ticket", "Ana reviews the deploys of billing", "A bot announces deploys in chat"):
        store(agent, content)

    for query in ("deploys", None):
        complete = agent.call("cortex_recall", {"query": query})
        limited = agent.call("cortex_recall", {"query": query, "limit": "1"})

        assert limited["facts"] == complete["facts"][:2]
        assert limited["omitted"] == 2
        assert complete["facts"][-1]["content"] not in limited["text"]


def test_guessed_project_names_do_not_split_the_memory(shop: Repository, agent: Client) -> None:
    paths = (shop.root, shop.root / "src", shop.add_worktree("side").root, ".")
    for name in ("shop", "Shop", "checkout", "git@git.example.org:acme/shop.git", *map(str, paths)):
        assert store(agent, "Deploys need a ticket", project=name)["project"] == "acme/shop"
        assert search(agent, "deploys", project=name) == ["Deploys need a ticket"]
    agent.call("cortex_store_batch", {"facts": [{"content": "CI is slow", "project": "shop"}]})

    assert "Used the project user for global" in agent.text("cortex_store", {"content": "In Graz", "project": "global"})
    assert store(agent, "Lost", project=str(shop.root.parent / "elsewhere")) == ToolError("invalid")
    assert [project["name"] for project in agent.call("cortex_projects")["projects"]] == ["acme/shop", "user"]
    assert store(agent, "A fork", project="other/shop")["project"] == "other/shop"


def test_existing_project_keeps_its_name(shop: Repository, agent: Client) -> None:
    with cortex.open(shop.home.settings.db, embedder_kind="none") as memory:
        for name in ("shop", "global", "/srv/app"):
            memory.store("Deploys need a ticket", project=name)
            assert store(agent, "CI is slow", project=name)["project"] == name


def test_empty_project_searches_all_projects(agent: Client) -> None:
    store(agent, "Deploys need a ticket", project="acme/site")

    assert search(agent, "deploys", project="") == ["Deploys need a ticket"]
    assert search(agent, "deploys", project="", all_projects=False) == []
    assert search(agent, "deploys") == []
    assert "`all_projects` includes" in agent.text("cortex_recall", {"query": "deploys", "project": ""})
    assert "ticket" in agent.text("cortex_recall", {"query": "deploys", "project": "", "all_projects": True})
    assert store(agent, "CI is slow", project="")["project"] == "acme/shop"


def test_guesses_stay_within_an_api_key(shared_node: Node) -> None:
    record = {"workspace": "w", "path": "vault/door.py", "name": "", "kind": "file", "body_hash": "0", "blob": "0" * 40}
    with cortex.open(shared_node.url, key=shared_node.key) as admin:
        admin.store("Kiosks are hidden", project="kiosk", meta={"cortex.anchors": [record]})
        admin.for_user("ana").store("My kiosks are hidden")
        key = admin.call(CreateKey(name="kiosk", scopes=["write"], projects=["acme/kiosk"])).secret

    async def run() -> None:
        async with session(shared_node, "http", key=key) as client:

            async def call(tool: str, **arguments: str) -> str:
                return str(await client.call_tool(f"cortex_{tool}", arguments))

            assert "Used the project acme/kiosk" in await call("store", content="Kiosks are blue", project="kiosk")
            assert "forbidden" in await call("store", content="Kiosks are red", project="global")
            everything = await call("search", query="kiosks vault/door.py", project="")
            assert "blue" in everything
            assert "hidden" not in everything

    asyncio.run(run())


@pytest.mark.parametrize("is_connected", [False, True])
def test_update_keeps_and_renews_the_anchor(shop: Repository, shared_node: Node, is_connected: bool) -> None:
    if is_connected:
        shop.run_cli("connect", shared_node.url, "--key", shared_node.key, "--yes").check_returncode()
    with start_agent(shop) as agent:
        old = store(agent, "We try three times", at=ADDRESS, project="shop")
        store(agent, "The limit is three", at=ADDRESS, key="limit")
        shop.write({FILE: CHANGED})

        new = store(agent, "We try five times", replaces=old["id"])

        assert list_anchors(new) == ["fresh charge"]
        assert list_anchors(store(agent, "The limit is five", key="limit")) == ["fresh charge"]
        assert search(agent, FILE) == ["The limit is five", "We try five times"]
        assert list_anchors(store(agent, "There is no limit", key="limit", at=[])) == []
        shop.write({FILE: CHARGE})
        new = agent.call("cortex_revise", {"id": store(agent, "It is three again")["id"], "replaces": new["id"]})
        assert list_anchors(new) == ["fresh charge"]
        shop.write({FILE: REFUND})
        last = store(agent, "We take no money", replaces=new["id"])
        assert list_anchors(last) == []
        assert f"its code is gone: {ADDRESS}" in " ".join(last["notes"])


def test_inherited_anchors_reach_the_hub(shop: Repository, shared_node: Node) -> None:
    shop.git("remote", "set-url", "origin", "https://git.example.org/acme/synced.git")
    shop.run_cli("hub", "set", shared_node.url, "--key", shared_node.key).check_returncode()
    with start_agent(shop) as agent:
        old = store(agent, "We try three times", at=ADDRESS)
        shop.write({FILE: CHANGED})
        new = store(agent, "We try five times", replaces=old["id"])
        last = agent.call("cortex_revise", {"id": store(agent, "We give up late")["id"], "replaces": new["id"]})

    shop.run_cli("hub", "sync").check_returncode()

    with cortex.open(shared_node.url, key=shared_node.key) as hub:
        (hit,) = hub.search(FILE, project="acme/synced")
    assert hit.fact.id == last["id"]
    assert hit.fact.meta == new["meta"]


def test_private_update_keeps_the_anchor(shop: Repository, agent: Client) -> None:
    old = store(agent, "We try three times", at=ADDRESS)
    shop.write({FILE: CHANGED})

    shop.run_cli("store", "We try five times", "--private", "--replaces", old["id"]).check_returncode()

    (hit,) = agent.call("cortex_search", {"query": FILE})["hits"]
    assert list_anchors(hit["fact"]) == ["fresh charge"]
    assert agent.call("cortex_forget", {"id": hit["fact"]["id"]})["state"] == "scrubbed"
    assert search(agent, FILE) == []


def test_anchors_that_are_not_inherited(shop: Repository, agent: Client) -> None:
    shop.write({FILE: CHARGE + REFUND})
    first, second = (store(agent, text, at=ADDRESS)["id"] for text in ("We try twice", "Cards are tokens"))
    detected = store(agent, "charge() writes the log")["id"]
    existing = store(agent, "refund() takes card numbers")["id"]
    shop.run_cli("vote", existing, "+1", "--agent", "bo").check_returncode()

    assert list_anchors(store(agent, "Always try twice", replaces=first, project="user")) == []
    assert list_anchors(store(agent, "refund() writes the log", replaces=detected)) == ["fresh refund"]
    assert f"anchored to {ADDRESS}" in agent.text("cortex_revise", {"id": existing, "replaces": second})
    assert agent.call("cortex_show", {"id": existing})["revision"] == 1  # so it keeps its vote
    assert list_anchors(agent.call("cortex_revise", {"id": existing, "at": ADDRESS})) == ["fresh charge"]


def test_search_for_a_path_finds_anchored_facts(shop: Repository, agent: Client) -> None:
    store(agent, "Ana owns billing")
    assert search(agent, FILE) == ["Ana owns billing"]  # this result is now cached
    fact = store(agent, "We try three times", at=ADDRESS)

    for query in (FILE, ADDRESS, "billing.py", "src/pay", "pay/", f"`./{FILE}:2`", str(shop.root / FILE)):
        assert search(agent, query)[0] == "We try three times"
        assert "three times" in agent.text("cortex_recall", {"query": query})
    assert search(agent, "who owns billing.py?") == ["Ana owns billing", "We try three times"]
    for query in ("lib/billing.py", "ling.py", f"{FILE}:refund"):
        assert "We try three times" not in search(agent, query)
    assert search(agent, FILE, types="decision") == []
    assert search(agent, FILE, project="acme/site") == []
    agent.call("cortex_retract", {"id": fact["id"]})
    assert search(agent, FILE) == ["Ana owns billing"]


def test_anchoring_from_a_work_session(agent: Client) -> None:
    folder = agent.call("cortex_session_start", {"name": "refunds"})["session"]["folder"]
    Path(folder, FILE).write_text(CHARGE + REFUND)
    address = f"{FILE}:refund"

    assert "use the file's absolute path" in store(agent, "Only one line", at=address).text
    by_path = store(agent, "Only one line", at=f"{folder}/{address}")
    assert "another worktree" in " ".join(by_path["notes"])
    for tree in (folder, "refunds"):
        assert list_anchors(store(agent, f"Seen {len(tree)} times", at=address, tree=tree)) == ["fresh refund"]
        assert list_anchors(agent.call("cortex_show", {"id": by_path["id"], "tree": tree})) == ["fresh refund"]
    assert list_anchors(store(agent, "refund() is slow", tree=folder)) == ["fresh refund"]
    assert store(agent, "Nowhere", at=address, tree="missing") == ToolError("not_found")
    update = store(agent, "Only the first line", replaces=by_path["id"])
    assert "absolute path as `at`" in " ".join(update["notes"])
    agent.call("cortex_revise", {"id": update["id"], "at": f"{folder}/{address}"})

    agent.call("cortex_session_merge", {"session": "refunds"})
    assert list_anchors(agent.call("cortex_show", {"id": update["id"]})) == ["fresh refund"]
