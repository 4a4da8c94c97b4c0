"""A server runs only the tools that it lists, on every transport."""

import asyncio
import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx2
import pytest
from mcp.shared.exceptions import MCPError
from network_clients import ACCEPT_HEADER, TRANSPORTS, address, headers, session
from tests.cli.argv import drive
from tests.mcp.test_mcp_stdio_proxy import serve_node

from client import Client, connect_client
from nodes import Node, run_server

UNLISTED = ("cortex_workspace_create", "cortex.vfs_create_file", "cortex_code_list_units", "cortex.search_semantic")
PLUGINS = Path(__file__).parents[2] / "plugins"


def run_command(*arguments: str) -> str:
    return f"import sys; from cortex.__main__ import main; sys.argv[1:] = {list(arguments)}; sys.exit(main())"


def list_refused(client: Client) -> list[str]:
    replies = {name: client.ask("tools/call", {"name": name, "arguments": {}}) for name in UNLISTED}
    return [name for name, reply in replies.items() if "in the tool set `all`" in str(reply.get("error"))]


def list_names(client: Client) -> set[str]:
    return {tool["name"] for tool in client.ask("tools/list")["result"]["tools"]}


def choose_in_config(folder: Path, tool_sets: str) -> None:
    (folder / ".cortex").mkdir(exist_ok=True)
    (folder / ".cortex/config.toml").write_text(f'[mcp]\ntools = "{tool_sets}"\n')


@pytest.mark.parametrize("has_node", [False, True])
@pytest.mark.parametrize("choice", ["flag", "variable", "config", "none"])
def test_unlisted_tools_are_refused(tmp_path: Path, choice: str, has_node: bool) -> None:
    code = run_command("mcp", "start", *(["--tools", "memory"] if choice == "flag" else []))
    variables: dict[str, Any] = {"CORTEX_MCP_TOOLS": "memory"} if choice == "variable" else {}
    with ExitStack() as stack:
        if has_node:
            stack.enter_context(serve_node(tmp_path))
        if choice == "config":
            choose_in_config(tmp_path, "memory")
        client = stack.enter_context(connect_client(tmp_path, code=code, CORTEX_CODE_WORKER="off", **variables))

        assert list_refused(client) == list(UNLISTED)


def test_refusal_says_how_to_get_the_tool_and_writes_nothing(tmp_path: Path) -> None:
    arguments = {"name": "shop", "root_path": str(tmp_path / "shop")}
    with connect_client(tmp_path) as client:
        reply = client.ask("tools/call", {"name": "cortex_workspace_create", "arguments": arguments})

    assert "`cortex mcp start --tools memory,all` or the setting `mcp.tools`" in reply["error"]["message"]
    assert not (tmp_path / "shop").exists()


def test_local_client_keeps_its_own_sets_behind_a_server_with_others(tmp_path: Path) -> None:
    choose_in_config(tmp_path, "memory")
    with serve_node(tmp_path), connect_client(tmp_path, CORTEX_MCP_TOOLS="trust") as client:
        assert not client.result("cortex_verify")["isError"]


@pytest.mark.parametrize("writer", ["--print", "--print --client cursor", "claude-code", "codex"])
def test_written_entry_is_binding_and_follows_the_setting(tmp_path: Path, writer: str) -> None:
    if writer.startswith("--"):
        text = drive(["install", *writer.split()])[1]
    else:
        text = (PLUGINS / writer / ".mcp.json").read_text()
    entry = json.loads(text)["mcpServers"]["cortex"]
    code = run_command(*entry["args"][entry["args"].index("mcp") :])

    with connect_client(tmp_path, code=code, **entry.get("env", {})) as client:
        assert list_refused(client) == list(UNLISTED)
    choose_in_config(tmp_path, "trust")
    with connect_client(tmp_path, code=code, **entry.get("env", {})) as client:
        assert "cortex_verify" in list_names(client)


async def expect_refusal(node: Node, transport: str, query: str) -> set[str]:
    """Check that an unlisted tool is refused, and return the listed ones."""
    async with session(node, transport, query=query) as client:
        with pytest.raises(MCPError, match="in the tool set `all`"):
            await client.call_tool("cortex.workspace_create", {"name": "shop"})
        return {tool.name for tool in (await client.list_tools()).tools}


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("query", ["", "?tools=memory"])
def test_network_client_is_refused_unlisted_tools(shared_node: Node, transport: str, query: str) -> None:
    asyncio.run(expect_refusal(shared_node, transport, query))


def test_url_can_only_narrow_the_sets_that_a_server_chose(tmp_path: Path) -> None:
    with run_server(tmp_path, CORTEX_MCP_TOOLS="trust") as node:
        for transport in TRANSPORTS:
            offered = asyncio.run(expect_refusal(node, transport, ""))
            assert asyncio.run(expect_refusal(node, transport, "?tools=all")) == offered
            assert asyncio.run(expect_refusal(node, transport, "?tools=memory")) < offered
        refused = httpx2.post(address(node, "http", "?tools=code"), headers=headers(node.key) | ACCEPT_HEADER, json={})

    assert refused.status_code == 403
    assert "does not offer the tool set code" in refused.text
