"""The `learn` prompt names the calling client, and is offered only on the user's machine."""

import asyncio
from contextlib import nullcontext
from pathlib import Path

import pytest
from mcp.shared.exceptions import MCPError
from network_clients import TRANSPORTS, session
from tests.mcp.test_mcp_stdio_proxy import serve_node

from client import spawn_server
from nodes import Node


@pytest.mark.parametrize("has_server", [False, True])
def test_prompt_names_the_calling_client_and_its_project(tmp_path: Path, has_server: bool) -> None:
    with serve_node(tmp_path) if has_server else nullcontext(), spawn_server(tmp_path, CORTEX_PROJECT="shop") as client:
        client.initialize("codex-mcp-client")
        (message,) = client.ask("prompts/get", {"name": "learn"})["result"]["messages"]

    assert "cortex learn --print --client codex --db " in message["content"]["text"]
    assert "--project shop`" in message["content"]["text"]


def test_client_does_not_get_the_sessions_of_the_one_whose_entry_it_shares(tmp_path: Path) -> None:
    with spawn_server(tmp_path, CORTEX_AGENT="claude-code@laptop") as client:
        client.initialize("copilot-cli")
        reply = client.ask("prompts/get", {"name": "learn"})

    assert "cannot read the sessions of copilot" in reply["error"]["message"]


def test_check_prompt_names_the_commands_for_any_client(tmp_path: Path) -> None:
    with spawn_server(tmp_path, CORTEX_PROJECT="shop") as client:
        client.initialize("copilot-cli")
        (message,) = client.ask("prompts/get", {"name": "check"})["result"]["messages"]

    assert "cortex check --print --db " in message["content"]["text"]
    assert "cortex check --apply - --db " in message["content"]["text"]


@pytest.mark.parametrize("name", ["learn", "check"])
@pytest.mark.parametrize("transport", TRANSPORTS)
def test_prompt_is_not_offered_over_a_network(shared_node: Node, transport: str, name: str) -> None:
    async def check() -> None:
        async with session(shared_node, transport, cortex_connection="0123456789abcdef 1") as opened:
            assert name not in [prompt.name for prompt in (await opened.list_prompts()).prompts]
            with pytest.raises(MCPError, match="Unknown prompt"):
                await opened.get_prompt(name)

    asyncio.run(check())
