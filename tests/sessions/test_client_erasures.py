"""Erasures of a client's private lessons while its server does not respond."""

import asyncio
import json
from unittest import mock

import pytest

import cortex
from cortex.client.client import Client
from cortex.memory.ops.facts.read import FactPage, ListFacts

LESSON = "The root cause was a stale lock file in the cache folder."


def open_with_lesson(home, node, project):
    home.environ |= {"CORTEX_URL": node.url, "CORTEX_KEY": node.key, "CORTEX_PROJECT": project}
    home.run("private", "enable", "--episodes", "private")
    edit = {"type": "tool_use", "name": "Edit", "input": {"file_path": "a.py"}}
    home.end_session(
        {"type": "user", "message": {"content": "Why does the build hang on the runner?"}},
        {"type": "assistant", "message": {"content": [edit, {"type": "text", "text": f"I looked. {LESSON}"}]}},
    )
    return cortex.open(node.url, key=node.key, home=home.cortex_home, project=project)


def find_traces(home):
    return [path.name for path in home.cortex_home.rglob("*") if path.is_file() and b"stale lock" in path.read_bytes()]


@pytest.mark.parametrize(("error", "raised"), [(asyncio.CancelledError, cortex.Invalid), (TypeError, TypeError)])
def test_an_interrupted_forget_still_cleans_this_machine(home, shared_node, error, raised):
    with open_with_lesson(home, shared_node, "interrupted") as memory:
        [lesson] = memory.list_facts(tags=["unconfirmed"])
        queued = home.cortex_home / "hooks/waiting/session.json"
        queued.parent.mkdir(parents=True, exist_ok=True)
        queued.write_text(json.dumps({"flags": {"project": "interrupted"}, "answer": LESSON}))

        with (
            mock.patch.object(Client, "send_request", side_effect=error),
            pytest.raises(raised),
        ):
            memory.forget(lesson.id)

        assert find_traces(home) == []


def test_deleting_the_private_project_only_lists_the_servers_facts(home, shared_node):
    with open_with_lesson(home, shared_node, "user") as memory:
        assert find_traces(home)

        with mock.patch.object(Client, "send_request", return_value=FactPage(facts=[], next=None)) as send:
            receipt = memory.delete_project("user", yes=True)

        assert {type(call.args[0]) for call in send.call_args_list} == {ListFacts}
        assert receipt.state == "scrubbed"
        assert find_traces(home) == []
