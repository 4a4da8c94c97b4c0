"""Exports of chat services and transcripts of coding agents: the conversation as its user saw it last."""

import json
import tracemalloc
from pathlib import Path
from typing import Any

import pytest
from format_samples import NOON, SHAREGPT, as_lines, chatgpt_node, claude_code_line, codex_lines
from import_entries import read, write

from cortex.documents.formats import readers
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item, Skip


def take(tmp_path: Path, *values: Any) -> list[Item]:
    """The items of a file of which nothing may be lost."""
    path = write(tmp_path, as_lines(*values))
    found = read(path, detect(path))
    assert [entry for entry in found if isinstance(entry, Skip) and entry.loss] == []
    return [entry for entry in found if isinstance(entry, Item)]


def texts(tmp_path: Path, *values: Any) -> list[str]:
    return [item.content for item in take(tmp_path, *values)]


@pytest.mark.parametrize(("current", "answer"), [("old", "Rome"), ("new", "Graz"), (None, "Graz")])
def test_chatgpt_gives_the_branch_that_was_seen_last(tmp_path: Path, current: str | None, answer: str) -> None:
    mapping = {
        "new": chatgpt_node("call", "assistant", "Graz\ue200cite\ue202turn0\ue201", create_time=1.8e9),
        "root": {"parent": None, "message": None},
        "ask": chatgpt_node("root", "user", {"content_type": "image_asset_pointer"}, "Where?"),
        "call": chatgpt_node("ask", "assistant", "search()", recipient="web"),
        "old": chatgpt_node("ask", "assistant", "Rome", create_time=1.7e9),
    }

    found = take(tmp_path, [{"id": "c", "title": "Trip", "mapping": mapping, "current_node": current}])

    assert [(item.content, item.thread, item.seq) for item in found] == [
        ("user: Where?", "chatgpt:c", 0),
        (f"assistant: {answer}", "chatgpt:c", 1),
    ]


def test_a_broken_tree_loses_no_message(tmp_path: Path) -> None:
    mapping = {"a": chatgpt_node(None, "user", "one"), "b": chatgpt_node("gone", "user", "two")}

    assert texts(tmp_path, [{"mapping": mapping}]) == ["user: one", "user: two"]


def test_a_large_export_is_not_held_in_memory(tmp_path: Path) -> None:
    conversation = {"title": "t", "mapping": {"a": chatgpt_node(None, "user", "word " * 40_000)}}
    path = write(tmp_path, json.dumps([conversation] * 150))

    tracemalloc.start()
    try:
        count = sum(isinstance(entry, Item) for entry in readers.read(path, "chatgpt", name="c"))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    assert count == 150
    assert peak < path.stat().st_size * 0.7


def test_claude_imports_last_branch_and_pasted_text_but_no_reasoning(tmp_path: Path) -> None:
    pasted = [{"file_name": "plan.txt", "extracted_content": "Leave at 9"}]
    blocks = [{"type": "thinking", "thinking": "hm"}, {"type": "text", "text": "Fine"}]
    messages = [
        {"uuid": "a", "parent_message_uuid": "0", "sender": "human", "text": "draft"},
        {"uuid": "b", "parent_message_uuid": "0", "sender": "human", "text": "See", "attachments": pasted},
        {"uuid": "c", "parent_message_uuid": "b", "sender": "assistant", "text": "hm Fine", "content": blocks},
    ]

    assert texts(tmp_path, [{"chat_messages": messages}]) == ["user: See", "plan.txt: Leave at 9", "assistant: Fine"]


def test_the_projects_and_memories_of_claude_are_notes(tmp_path: Path) -> None:
    project = {"name": "Shop", "prompt_template": "Be brief", "docs": [{"filename": "a.md", "content": "x"}]}

    assert texts(tmp_path, [project]) == ["Shop: Be brief", "a.md: x"]
    assert texts(tmp_path, [{"conversations_memory": "a", "project_memories": {"p": "b"}}]) == ["a", "b"]


def test_claude_code_leaves_out_tools_rewinds_and_private_text(tmp_path: Path) -> None:
    found = texts(
        tmp_path,
        {"type": "summary", "summary": "Ports", "leafUuid": "g"},
        claude_code_line("a", None, "user", "<system-reminder>x</system-reminder>Go <private>zebra</private>"),
        claude_code_line("b", "a", "assistant", [{"type": "text", "text": "Going. I saw the zebra."}]),
        claude_code_line("c", "b", "user", "Use port 1"),
        claude_code_line("d", "c", "assistant", "Port 1 it is"),
        claude_code_line("e", "b", "user", "Use port 2"),
        claude_code_line("f", "e", "user", [{"type": "tool_result", "content": "ok"}]),
        claude_code_line("g", "f", "assistant", "aside", isSidechain=True),
    )

    assert found == ["user: Go", "assistant: Going.", "user: Use port 2"]


def test_codex_gives_each_message_once_and_follows_a_rollback(tmp_path: Path) -> None:
    turn = [*codex_lines("user", "again"), *reversed(codex_lines("assistant", "done"))]
    rollback = {"type": "event_msg", "payload": {"type": "thread_rolled_back", "num_turns": 1}}

    found = texts(tmp_path, codex_lines("user", "added by Codex")[0], *turn * 3, rollback)

    assert found == ["user: again", "assistant: done"] * 2


def test_gemini_cli_follows_updates_and_rewinds(tmp_path: Path) -> None:
    found = texts(
        tmp_path,
        {"sessionId": "s", "startTime": NOON},
        {"id": "a", "type": "user", "content": "Hi"},
        {"id": "b", "type": "gemini", "content": ""},
        {"id": "b", "type": "gemini", "content": "Hello"},
        {"id": "c", "type": "user", "content": "Oops"},
        {"$rewindTo": "c"},
    )

    assert found == ["user: Hi", "assistant: Hello"]


def test_each_conversation_of_a_file_is_a_thread(tmp_path: Path) -> None:
    found = take(tmp_path, *[{"conversations": SHAREGPT}] * 2)

    assert [(item.thread, item.seq) for item in found[1:3]] == [("notes/given", 1), ("notes/given#2", 0)]
