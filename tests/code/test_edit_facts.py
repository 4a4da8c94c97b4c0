"""After an edit, the hook shows the facts about the code that changed."""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

import cortex
from cortex.client.api import SyncCortex
from cortex.hooks import command
from repositories import Repository

OPTIONS: dict[str, Any] = {
    "project": "shop",
    "code_worker": "off",
    "embedder_kind": "none",
    "code_deadline_ms": 120_000,
}
CART = """class Cart:
    def total(self):
        return sum(line.price * line.count for line in self.lines) + 1

    def clear(self):
        self.lines = [line for line in self.lines if line.is_kept]


def add_tax(net):
    return round(net * rates.lookup('standard') + rates.levy, 2)
"""
FACTS = {"Totals": "cart.py:Cart.total", "Clearing": "cart.py:Cart.clear", "Taxes": "cart.py:add_tax"}


class Agent:
    """Edits cart.py and reports each edit to the hook."""

    def __init__(self, repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
        self.repository = repository
        self.text = CART
        self.session = "1"
        self._monkeypatch = monkeypatch
        self.options = ["--no-keep"]

    def edit(self, old: str, new: str, **event: Any) -> list[str]:
        assert old in self.text
        self.text = self.text.replace(old, new)
        self.repository.write({"cart.py": self.text})
        return self.report(**event)

    def report(self, host: str = "claude-code", name: str = "PostToolUse", **event: Any) -> list[str]:
        """The first word of each fact that the hook shows."""
        event = {"tool_name": "Edit", "tool_input": {"file_path": "cart.py"}, "transcript_path": ""} | event
        event |= {"cwd": str(self.repository.root), "session_id": self.session}
        self._monkeypatch.setattr(command, "_read_standard_input", lambda: json.dumps(event).encode())
        self.reply = "".join(command._handle_event([host, name, *self.options]))
        return re.findall(r'\] \\"(\w+)', self.reply)


@pytest.fixture
def memory(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> Iterator[SyncCortex]:
    monkeypatch.chdir(repository.write({"cart.py": CART}).commit().root)
    with cortex.open(repository.home.settings.db, **OPTIONS) as opened:
        for word, address in FACTS.items():
            opened.store(f"{word} need care", at=[address])
        yield opened


@pytest.fixture
def agent(repository: Repository, memory: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> Agent:
    for name, value in (OPTIONS | {"home": repository.home.settings.home, "code_worker": "on"}).items():
        monkeypatch.setenv(f"CORTEX_{name.upper()}", str(value))
    monkeypatch.setattr(command, "CODE_SECONDS", 120)
    return Agent(repository, monkeypatch)


def link(db: Path, earlier: str, later: str) -> None:
    with closing(apsw.Connection(str(db))) as tx:
        tx.set_busy_timeout(60_000)
        tx.execute(
            "INSERT OR IGNORE INTO fact_link (earlier, later, score, repeats) VALUES (?, ?, 1, 0)", (earlier, later)
        )


def test_each_edit_shows_the_facts_about_what_it_changed(agent: Agent, memory: SyncCortex) -> None:
    memory.store("Carts are lists", at=["cart.py:Cart"])
    memory.store("Files are short", at=["cart.py"])

    assert agent.edit("(net):", '(\n    net,\n):\n    """Add it."""  # for now') == []
    assert set(agent.edit("+ 1", "+ 2")) == {"Totals", "Carts", "Files"}
    assert agent.edit("'standard'", "'reduced'") == ["Taxes"]
    assert agent.edit("+ 2", "+ 3") == []
    agent.session = "2"
    assert [] == agent.edit("'reduced'", '"reduced"') == agent.report(tool_name="Bash", tool_input={"command": "ls"})
    assert set(agent.edit("is_kept", "is_paid")) == {"Clearing", "Carts", "Files"}
    agent.session = "3"
    assert len(agent.edit("lines", "items")) == 3
    assert "1 more" in agent.reply


def test_the_facts_after_an_edit_are_in_the_activity_record(agent: Agent, memory: SyncCortex) -> None:
    assert agent.edit("+ 1", "+ 2") == ["Totals"]
    agent.options = []
    assert agent.edit("'standard'", "'reduced'") == ["Taxes"]

    (event,) = memory.activity("last").sessions[0].events

    assert event.kind == "edit"
    assert [fact.content for fact in event.shown] == ["Taxes need care"]


def test_renamed_and_removed_code_shows_its_facts(agent: Agent) -> None:
    assert agent.edit("add_tax", "with_tax") == ["Taxes"]
    assert "moved to cart.py:with_tax" in agent.reply
    assert "Clearing" not in agent.edit("def total(self):", "def total(self:")
    assert "Clearing" not in agent.edit("(self:", "(self):")
    assert agent.edit(agent.text[agent.text.index("def with_tax") :], "") == ["Taxes"]
    assert "gone from cart.py:add_tax" in agent.reply

    agent.repository.write({"cart.py": None})

    assert set(agent.report(tool_name="Bash", tool_input={"command": "rm cart.py"})) == {"Totals", "Clearing"}


def test_edit_events_of_every_client_match_by_symbol(agent: Agent) -> None:
    patch = "*** Begin Patch\n*** Update File: cart.py\n*** End Patch"
    events: list[dict[str, Any]] = [
        {"host": "codex", "tool_name": "apply_patch", "tool_input": {"command": patch}},
        {"host": "codex", "tool_name": "Bash", "tool_input": {"command": "sed -i s/1/2/ cart.py"}},
        {"host": "gemini", "name": "AfterTool", "tool_name": "replace"},
        {"host": "cursor", "name": "postToolUse", "tool_name": "Write", "tool_input": {"path": "cart.py"}},
        {"tool_name": "multi_replace_string_in_file", "tool_input": {"replacements": [{"filePath": "cart.py"}]}},
    ]
    for number, event in enumerate(events, 1):
        agent.session = str(number)
        assert agent.edit(f"+ {number}", f"+ {number + 1}", **event) == ["Totals"]


def test_faded_facts_stay_out_and_a_later_fact_follows(
    agent: Agent, memory: SyncCortex, repository: Repository
) -> None:
    [older] = memory.code_facts("add_tax").facts
    later = memory.store("Levies were dropped").id
    memory.store("Rewrite it", type="task", at=["cart.py:add_tax"], valid_from="2001-01-01T00:00:00Z")
    memory.search("levies")  # waits for the inferred links, which would replace this one
    link(repository.home.settings.db, older.id, later)

    assert agent.edit("'standard'", "'reduced'") == ["Taxes", "Levies"]
    assert f"later, possibly related to {older.id[-8:]}" in agent.reply
    assert [(one.id, one.later) for one in memory.code_show("add_tax").facts] == [(older.id, [later]), (later, [])]
    assert "Rewrite it" not in memory.recall().text
    listed = memory.code_facts("add_tax")
    assert listed.total == 2
    assert [one.id for one in listed.later[older.id]] == [later]
