"""The activity record as hooks, MCP servers, `install` and `forget` use it, and `cortex activity` shows it."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock
from uuid import uuid4

import pytest
from tests.hooks.homes import Home
from tests.mcp.client import Client, spawn_server

import cortex
from cortex import settings
from cortex.base import token_count
from cortex.integrations.clients import get_agent_name
from cortex.memory.ops.facts.write import ForgetFact
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.activity.shown import has_complete_record, list_shown
from cortex.sessions.ops.activity.model import AgentSession
from nodes import Node

INVOICES = "Invoices are sent on the third day of each month"
QUEUE = "The quokka queue retries five times before it gives up"
PROMPT = "why does the quokka queue give up, zebrafish?"
AGENT = get_agent_name("claude-code")


@contextmanager
def connect(home: Home, client: str = "claude-code", **variables: str) -> Iterator[Client]:
    """The MCP server of a client, as `install` sets it up."""
    own = {name: value for name, value in home.environ.items() if name.startswith("CORTEX_")}
    own = {"CORTEX_DB": str(home.cortex_home / "cortex.db"), "CORTEX_AGENT": get_agent_name(client), **own, **variables}
    with spawn_server(home.folder, **own) as server:
        server.initialize(client)
        yield server


def load(home: Home) -> settings.Settings:
    return settings.load(environ=home.environ, cwd=home.work)


def read_record(home: Home) -> str:
    return "".join(path.read_text() for path in home.cortex_home.glob("*.activity*/*"))


def list_sessions(home: Home) -> list[AgentSession]:
    with home.open() as memory:
        return list(memory.activity(full=True).sessions)


def outline(session: AgentSession) -> list[tuple[str, list[str], list[str]]]:
    return [
        (event.tool or event.kind, [fact.content for fact in event.shown], [fact.content for fact in event.changed])
        for event in session.events
    ]


def run(home: Home, *words: str) -> subprocess.CompletedProcess[str]:
    process = home.start(*words)
    out, errors = process.communicate(b"", 60)
    return subprocess.CompletedProcess(words, process.returncode, out.decode(), errors.decode())


def test_hooks_and_tools_form_one_session_that_records_no_text(home: Home) -> None:
    home.store(INVOICES)
    briefing = json.loads(home.hook("claude-code", "SessionStart", session_id="1", transcript_path=""))
    home.store(QUEUE)
    home.answer("claude-code", "UserPromptSubmit", prompt=PROMPT)
    with connect(home) as server:
        found = server.text("cortex_search", {"query": "invoices zebrafish"})
        server.text("cortex_store", {"content": "Invoices are sent on the fifth day of each month"})
        server.ask("resources/read", {"uri": "cortex://projects/here"})
        server.text("cortex_store", {"content": QUEUE})

    (session,) = list_sessions(home)

    fifth = "Invoices are sent on the fifth day of each month"
    assert outline(session) == [
        ("briefing", [INVOICES], []),
        ("prompt", [QUEUE], []),
        ("cortex_search", [INVOICES], []),
        ("cortex_store", [INVOICES], [fifth]),
        ("cortex_list_facts", [fifth, QUEUE, INVOICES], []),
        ("cortex_store", [QUEUE], []),
    ]
    assert token_count.count(briefing["hookSpecificOutput"]["additionalContext"]) == session.briefing.tokens
    assert token_count.count(found) == session.events[2].tokens
    assert tuple(one.facts for one in (session.briefing, session.prompts, session.tools, session.changes)) == (
        1,
        1,
        3,
        1,
    )
    assert not any(word in read_record(home).lower() for word in ("invoices", "quokka", "zebrafish"))
    assert {path.stat().st_mode & 0o777 for path in home.cortex_home.glob("*.activity/*")} == {0o600}
    assert session.id in home.run("activity")
    assert QUEUE in home.run("activity", session.id)


def test_shown_revision_is_listed_with_its_current_state(home: Home) -> None:
    with home.open() as memory:
        revised, replaced, retracted, _ = (memory.store(text) for text in ("Use tabs", QUEUE, INVOICES, "Tea at four"))
        memory.store("The port is 80", key="port")
        home.answer("claude-code", "SessionStart")
        memory.revise(revised.id, content="Use spaces")
        newer = memory.store("The quokka queue never gives up", replaces=[replaced.id])
        port = memory.store("The port is 443", key="port")
        memory.retract(retracted.id)

        (briefing,) = memory.activity("last").sessions[0].events
        with pytest.raises(cortex.NotFound, match="unknown agent session"):
            memory.activity("ffffffff")

    assert {fact.content: (fact.state, fact.replaced_by) for fact in briefing.shown} == {
        "Use tabs": ("revised", None),
        QUEUE: ("replaced", newer.id),
        INVOICES: ("retracted", None),
        "Tea at four": ("current", None),
        "The port is 80": ("replaced", port.id),
    }


def test_a_fact_that_is_resolved_as_false_is_marked(home: Home) -> None:
    with home.open() as memory:
        wrong = memory.store(QUEUE)
        right = memory.store(INVOICES)
        home.answer("claude-code", "SessionStart")
        memory.resolve(wrong.id, truth=False)
        memory.resolve(right.id, truth=True)

    shown = home.run("activity", "last")

    assert f"[resolved as false] {QUEUE}" in shown
    assert f"knowledge  {INVOICES}" in shown


def test_client_without_sessions_suggests_other_clients(home: Home) -> None:
    home.store(INVOICES)
    for client in ("codex", "claude-code"):
        home.answer(client, "SessionStart", session_id=client)

    shown = home.run("activity", "--client", "claude")

    assert shown.strip() == "That client has no sessions. Clients with sessions: claude-code, codex."


def test_facts_saved_by_hooks_belong_to_the_session(home: Home) -> None:
    home.store(INVOICES)
    home.answer("claude-code", "UserPromptSubmit", prompt="From now on, always run the linter before you commit.")
    home.answer("claude-code", "SessionEnd", prompt="Count blank lines too", last_assistant_message=QUEUE)
    home.save()

    (session,) = list_sessions(home)

    assert {("preference", True), ("episode", False)} <= {
        (fact.type, fact.private) for event in session.events for fact in event.changed
    }


@pytest.mark.parametrize("private", [False, True])
@pytest.mark.parametrize("by_tag", [False, True])
def test_forget_leaves_no_trace(home: Home, private: bool, by_tag: bool) -> None:
    home.store(INVOICES)
    with home.open() as memory:
        fact = memory.store(QUEUE, tags=["gone"], private=private)
        home.answer("claude-code", "SessionStart")
        home.answer("claude-code", "UserPromptSubmit", session_id="2", prompt=PROMPT)
        assert read_record(home).count(fact.id) == 2

        receipt = memory.forget_tagged(["gone"], yes=True) if by_tag else memory.forget(fact.id)

    assert receipt.state == "scrubbed"
    assert fact.id[-8:] not in read_record(home)
    assert [outline(session) for session in list_sessions(home)] == [[("briefing", [INVOICES], [])]]


def test_forget_reports_an_unwritable_record_and_doctor_finishes(home: Home) -> None:
    with home.open() as memory:
        fact = memory.store(QUEUE)
        home.answer("claude-code", "SessionStart")
        with mock.patch.object(ActivityRecord, "remove_facts", side_effect=PermissionError):
            receipt = memory.call(ForgetFact(id=fact.id))
        assert receipt.state == "erased"
        assert "activity record" in receipt.note
        assert memory.activity().sessions == []

        memory.doctor()

    assert fact.id not in read_record(home)


def test_no_keep_clears_the_record_and_reaches_the_server(home: Home) -> None:
    home.store(INVOICES)
    home.answer("claude-code", "SessionStart")
    home.answer("codex", "SessionStart", session_id="2")

    assert run(home, "install", "--client", "claude-code", "--hooks", "--no-keep").returncode == 0
    with connect(home) as server:
        assert INVOICES in server.text("cortex_search", {"query": "invoices"})
    assert INVOICES in home.answer("claude-code", "SessionStart", "--no-keep", session_id="3")

    assert [session.client for session in list_sessions(home)] == ["codex"]
    assert not has_complete_record(load(home), AGENT)
    assert has_complete_record(load(home), get_agent_name("codex"))
    assert "claude-code: installed, last used" in home.run("status").splitlines()[0]

    assert run(home, "install", "--client", "claude-code", "--hooks").returncode == 0
    with connect(home) as server:
        server.text("cortex_search", {"query": "invoices"})
    assert [session.client for session in list_sessions(home)] == ["claude-code", "codex"]


def test_project_no_keep_survives_a_global_install(home: Home) -> None:
    home.store(INVOICES)
    assert run(home, "install", "--client", "claude-code", "--scope", "project", "--no-keep").returncode == 0
    assert run(home, "install", "--client", "claude-code").returncode == 0

    with connect(home) as server:
        assert INVOICES in server.text("cortex_search", {"query": "invoices"})

    assert list_sessions(home) == []
    assert "sessions not recorded" not in home.run("status")


def test_no_keep_works_for_a_client_without_hooks(home: Home) -> None:
    home.store(INVOICES)
    assert run(home, "install", "--client", "claude-desktop", "--no-keep").returncode == 0

    with connect(home, "claude-desktop") as server:
        assert INVOICES in server.text("cortex_search", {"query": "invoices"})

    assert list_sessions(home) == []
    assert "sessions not recorded" in home.run("status")


def test_earlier_no_keep_reaches_the_server_through_its_hook(home: Home) -> None:
    home.store(INVOICES)
    home.answer("claude-code", "SessionStart", "--no-keep")
    with connect(home) as server:
        server.text("cortex_search", {"query": "invoices"})

    assert list_sessions(home) == []
    assert read_record(home) == ""


def test_named_agent_inherits_the_facts_shown_to_its_client(home: Home) -> None:
    with home.open() as memory:
        briefed = memory.store(INVOICES).id
        home.answer("claude-code", "SessionStart")
        other = memory.store(QUEUE).id
    with connect(home, CORTEX_AGENT="builder") as server:
        server.text("cortex_search", {"query": "zebrafish"})

    shown = [list_shown(load(home), agent, [briefed, other]) for agent in (AGENT, "builder", get_agent_name("codex"))]

    assert [{briefed}, {briefed}, set()] == shown


def test_unwritable_record_causes_no_failure(home: Home) -> None:
    home.store(INVOICES)
    (home.cortex_home / "cortex.db.activity").write_text("not a folder")

    assert INVOICES in home.answer("claude-code", "SessionStart")
    with connect(home) as server:
        assert INVOICES in server.text("cortex_search", {"query": "invoices"})

    assert home.read_error_log() == ""
    assert not has_complete_record(load(home), AGENT)
    assert list_shown(load(home), AGENT, ["x"]) == {"x"}
    assert "facts" in home.run("status")


def test_status_points_a_new_user_to_install(home: Home) -> None:
    assert "cortex install" in run(home, "status").stderr
    home.store(INVOICES)

    lines = home.run("status").splitlines()

    assert [line.split()[0] for line in lines[:3]] == ["clients", "facts", "last"]
    assert "cortex install" in lines[0]


def test_installed_clients_are_found_by_the_records_of_install(home: Home) -> None:
    run(home, "install", "--client", "codex", "--client", "cursor", "--client", "gemini")
    run(home, "install", "--client", "vscode", "--db", str(home.folder / "other.db"))
    run(home, "uninstall", "--client", "cursor")

    with home.open() as memory:
        clients = memory.status().clients

    assert [(c.name, c.installed, c.last_used_at) for c in clients] == [("codex", True, None), ("gemini", True, None)]


def test_a_client_of_a_node_sees_its_hooks_and_tool_calls(home: Home, shared_node: Node) -> None:
    project = uuid4().hex
    agent = f"builder-{uuid4().hex}"
    with cortex.open(shared_node.url, key=shared_node.key) as admin:
        key = admin.create_key(name=agent, scopes=["admin"], agent=agent, projects=[project]).secret
    home.environ |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": key, "CORTEX_PROJECT": project, "CORTEX_AGENT": agent}
    with cortex.open(shared_node.url, key=key, project=project, home=home.cortex_home, agent=agent) as memory:
        fact = memory.store(INVOICES)
        home.answer("claude-code", "SessionStart")
        with connect(home, CORTEX_AGENT=agent) as server:
            server.text("cortex_search", {"query": "invoices"})

        (session,) = memory.activity(full=True).sessions
        assert outline(session) == [("briefing", [INVOICES], []), ("cortex_search", [INVOICES], [])]
        assert memory.activity(session.id).sessions == [session]

        home.answer("claude-code", "SessionStart", "--no-keep", session_id="2")
        with connect(home, CORTEX_AGENT=agent) as server:
            server.text("cortex_search", {"query": "invoices"})
        assert memory.activity(full=True).sessions == [session]

        memory.forget(fact.id)

    assert fact.id not in read_record(home)


def test_pointers_are_counted_apart_from_quoted_facts(home: Home) -> None:
    section = "The quokka queue gives up when its broker restarts"
    home.store(QUEUE)
    home.store(section, key="queue.md#restarts", source="queue.md#restarts")
    home.answer("claude-code", "UserPromptSubmit", prompt=PROMPT)

    (session,) = json.loads(home.run("activity", "last", "--json"))["sessions"]
    rows = [line.split() for line in home.run("activity").splitlines()]
    headings, cells = (row for row in rows if row[:1] in (["session"], [session["id"]]))
    details = home.run("activity", "last")

    events = [(event["are_pointers"], [fact["content"] for fact in event["shown"]]) for event in session["events"]]
    assert events == [(False, [QUEUE]), (True, [section])]
    assert session["prompts"]["facts"] == 2
    assert session["prompts"]["pointers"] == 1
    assert list(zip(headings[-5:-3], cells[-5:-3], strict=True)) == [("added", "2"), ("pointers", "1")]
    assert "2 facts (1 pointer)" in details
    assert details.count("Pointers for a prompt") == 1
    assert "broker" not in read_record(home)
