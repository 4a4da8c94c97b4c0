"""A team server's overview and activity, for agents that run on other machines."""

import re
from pathlib import Path
from typing import Any

import httpx2
import pytest
from dashboard_client import Visitor, list_links
from test_dashboard_overview import read_panel
from tests.server.test_sent_record import call_hosted

import cortex
from cortex import requests as r
from cortex.base import times
from cortex.server.dashboard import request
from cortex.server.request_info import HOOK
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.ops.activity import usage
from memory_harness import Memory
from nodes import run_server
from web import Web

RULE = "Invoices are sent on the 3rd"


@pytest.fixture
def fact(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(request, "REUSE_FACTOR", 0)
    memory.clock.set(times.now())
    return memory.store(RULE).id


def send(memory: Memory, fact: str, person: str, session: str = "", *, tool: str = "", hours_ago: float = 0) -> None:
    """Record a reply to a hook or a search, as the REST API does."""
    agent = "cursor@laptop" if tool else "cursor"
    event = RecordedEvent(
        at=times.add_seconds(times.now(), seconds=-3_600 * hours_ago),
        kind="tool" if tool else "briefing",
        client=agent,
        agent=agent,
        project="",
        source=session,
        has_key=True,
        tool=tool,
        shown=(FactRef(fact, 1),),
        person=person,
        person_name=person,
        is_shown=False,
    )
    ActivityRecord.locate_sent(memory.app.context.settings).extend([event])


def list_stories(browser: Any, address: str = "/activity") -> list[str]:
    return [link for link in list_links(browser.get(address).text) if link.startswith("/activity/")]


def test_pages_agree_on_the_sessions_of_other_machines(memory: Memory, visitor: Visitor, fact: str) -> None:
    send(memory, fact, "cy", "0000000a", hours_ago=1)
    send(memory, fact, "dee", "0000000b", hours_ago=0.5)
    send(memory, fact, "cy", tool="search")

    overview = visitor.get("/").text
    stories = list_stories(visitor)

    assert "2 agent sessions" in read_panel(overview, "week")
    assert re.findall(r"cursor\S*?(?=used)", read_panel(overview, "clients")) == ["cursor"]
    assert "2 sessions" in read_panel(overview, "most")
    assert "2 sessions received" in read_panel(visitor.get(f"/facts/{fact}").text, "received")
    assert list_stories(visitor, f"/facts/{fact}") == stories
    story = visitor.read(stories[0])
    assert "cy with cursor in work" in story
    assert "Cortex replied to search" in story
    assert RULE in story
    assert "token" not in story
    assert memory.call(r.ListActivity()).sessions == []


def test_a_hook_and_a_hosted_tool_call_are_one_session(tmp_path: Path) -> None:
    with (
        run_server(tmp_path) as node,
        cortex.open(node.url, key=node.key, project="here", home=tmp_path / "admin") as admin,
        httpx2.Client(base_url=node.url, timeout=60) as browser,
    ):
        fact = admin.store(RULE).id
        headers = {"authorization": f"Bearer {node.key}", HOOK: "cursor 0000000a"}
        assert RULE in browser.post("/v1/hook-facts", json={"project": "here"}, headers=headers).text
        assert RULE in call_hosted(node, node.key, "cortex_search", query="invoices", project="here")
        browser.post("/login", data={"key": node.key}, headers={"origin": node.url})

        (story,) = list_stories(browser)

        assert browser.get(story).text.count("Cortex replied to") == 1
        assert "1 session received" in read_panel(browser.get(f"/facts/{fact}").text, "received")


def test_only_admins_of_the_project_see_other_peoples_sessions(memory: Memory, fact: str) -> None:
    send(memory, fact, "cy", "0000000a")
    send(memory, fact, "dee", "0000000a")
    dees, cys = list_stories(Visitor(memory).enter(name="ana", projects=["work"], read_projects=["*"]))

    member = Visitor(memory).enter(name="cy", scopes=["write"])
    outsider = Visitor(memory).enter(name="eve", projects=["other"])
    reader = Visitor(memory).enter(name="fay", projects=["other"], read_projects=["work"])

    assert list_stories(member) == [cys]
    assert member.get(dees).status_code == 404
    for browser in (outsider, reader):
        assert list_stories(browser) == []
        assert browser.get(dees).status_code == 404
        assert "cursor" not in browser.get("/").text + browser.get(f"/facts/{fact}").text


@pytest.mark.parametrize(("own", "read", "count"), [("work", "*", 1), ("other", "work", 0)])
def test_the_facts_project_decides_who_sees_its_recipients(
    memory: Memory, fact: str, own: str, read: str, count: int
) -> None:
    send(memory, fact, "cy", "0000000a")
    web = Web(memory)
    secret = web.key(name="ana", scopes=["admin"], projects=[own], read_projects=[read]).secret

    reach = web.ask("GET", f"/v1/activity?fact={fact}", key=secret).json()["reach"]

    assert len(reach["deliveries"]) == count


def test_replies_without_a_session_have_no_story(memory: Memory, visitor: Visitor, fact: str) -> None:
    send(memory, fact, "cy", "0000000a", hours_ago=3)
    send(memory, fact, "cy", tool="search")  # too late for that session
    send(memory, fact, "dee")  # with --no-keep
    send(memory, fact, "dee", tool="search")

    (story,) = list_stories(visitor)

    assert "replied to search" not in visitor.read(story)
    assert "3 sessions received" in read_panel(visitor.get(f"/facts/{fact}").text, "received")


def test_large_record_gives_recent_sessions_and_all_recipients(
    memory: Memory, visitor: Visitor, fact: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(usage, "RECENT_BYTES", 1)
    send(memory, fact, "cy", "0000000a", hours_ago=48)  # Each day has a file of its own.
    send(memory, fact, "dee", "0000000b")

    (story,) = list_stories(visitor)

    assert "dee with cursor" in visitor.read(story)
    assert "too large to count completely" in visitor.read("/")
    assert "2 sessions received" in read_panel(visitor.get(f"/facts/{fact}").text, "received")
    assert list_stories(visitor, f"/facts/{fact}") == [story]
