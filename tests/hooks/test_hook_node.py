"""`cortex hook` with a server configured instead of a local database."""

import re
from uuid import uuid4

import pytest
from tests.hooks.homes import Home

import cortex
from nodes import Node

FOUND = "Blank lines were taken for comments, and count now."


@pytest.fixture
def node(home: Home, shared_node: Node) -> Node:
    """A node that the settings name, with a project that nothing else uses."""
    home.environ |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key, "CORTEX_PROJECT": uuid4().hex}
    return shared_node


def open_last_session(home: Home, briefing: str) -> str:
    (fact_id,) = re.findall(r"- \[(\w{8}) episode", briefing)
    return home.run("show", fact_id)


def test_hooks_save_and_recall_through_a_server(home: Home, node: Node) -> None:
    home.hook("codex", "SessionEnd", session_id="1", prompt="Count blank lines too", last_assistant_message=FOUND)
    home.save()

    told = home.hook("codex", "SessionStart", session_id="2")

    assert "Blank lines were taken for comments" in told
    assert FOUND in open_last_session(home, told)
    assert home.read_error_log() == ""


def test_agent_bound_key_saves_the_session_under_that_agent(home: Home, node: Node) -> None:
    with cortex.open(node.url, key=node.key) as memory:
        made = memory.create_key(name="laptop", scopes=["write"], agent="builder")
    home.environ |= {"CORTEX_KEY": made.secret, "CORTEX_AGENT": "somebody"}

    home.hook("codex", "SessionEnd", session_id="1", prompt="Count blank lines", last_assistant_message=FOUND)
    home.save()
    told = home.hook("codex", "SessionStart", session_id="2")

    del home.environ["CORTEX_AGENT"]  # a command with another agent's name is refused
    assert FOUND in open_last_session(home, told)
    assert "builder" in told
    assert home.read_error_log() == ""


def test_unreachable_server_is_reported_and_logged(home: Home) -> None:
    home.environ["CORTEX_URL"] = "http://127.0.0.1:9"

    assert "Tell the user" in home.hook("codex", "SessionStart", session_id="1")
    assert "127.0.0.1:9" in home.read_error_log()


def test_a_node_selects_the_facts_for_a_prompt(home: Home, node: Node) -> None:
    with cortex.open(node.url, key=node.key, project=home.environ["CORTEX_PROJECT"]) as memory:
        memory.store(FOUND)

    assert FOUND in home.hook("codex", "UserPromptSubmit", session_id="1", prompt="do blank lines count?")
    assert home.read_error_log() == ""
