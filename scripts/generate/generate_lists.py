"""Write src/cortex/mcp/lists.json: the MCP server's tools, prompts and resources, as the SDK lists them.

Run `make lists` after changing an operation, a prompt or a resource. With `--check`, only compare.
"""

import asyncio
import json
import sys
from typing import Any

from mcp.shared.message import SessionMessage
from msgspec import structs

from cortex import settings
from cortex.dispatch.catalog import OPERATIONS
from cortex.mcp import initialize, jsonrpc, lists
from cortex.mcp.connection import identify_stdio
from cortex.mcp.project import ProjectResolver
from cortex.mcp.server import build
from cortex.mcp.session import ClientSession
from cortex.mcp.transports.sdk_stream import Channel

HELLO = {
    "protocolVersion": initialize.VERSIONS[-1],
    "capabilities": {},
    "clientInfo": {"name": "generate_lists", "version": "1"},
}


def main() -> int:
    text = render(asyncio.run(fetch_lists()))
    if "--check" in sys.argv[1:]:
        current = lists.LISTS.exists() and lists.LISTS.read_text() == text
        print("lists.json is current" if current else "lists.json is out of date: run `make lists`")
        return 0 if current else 1
    lists.LISTS.write_text(text)
    return 0


async def fetch_lists() -> dict[str, Any]:
    """Return the SDK server's result for each list method, with all tools enabled."""
    results: dict[object, Any] = {}

    async def deliver(item: SessionMessage) -> None:
        response = json.loads(jsonrpc.encode(item.message))
        results[response["id"]] = response["result"]

    everything = structs.replace(
        settings.load(environ={}), mcp_tools=("all",), mcp_tool_names="underscore", mcp_structured="on"
    )
    client = ClientSession(everything, None, None, ProjectResolver(None), connection=identify_stdio())  # type: ignore[arg-type]
    channel = Channel(deliver)
    serving = asyncio.create_task(channel.run(build(lambda _calling: client)))
    for method in ("initialize", *lists.METHODS):
        params = {"params": HELLO} if method == "initialize" else {}
        request = {"jsonrpc": "2.0", "id": method, "method": method} | params
        await channel.feed(jsonrpc.read(json.dumps(request).encode()))
    await channel.drain()
    channel.close()
    await serving
    return {method: results[method] for method in lists.METHODS}


def render(results: dict[str, Any]) -> str:
    """Return the text of lists.json, with one tool and its preset per line."""
    presets = {operation.tool_name: operation.mcp.preset for operation in OPERATIONS if operation.mcp is not None}
    tools = [{"preset": presets[tool["name"]], "tool": tool} for tool in results[lists.TOOLS]["tools"]]
    lines = ",\n".join(encode_compactly(tool) for tool in tools)
    rest = "".join(
        f",\n{encode_compactly(name)}:{encode_compactly(results[name])}"
        for name in lists.METHODS
        if name != lists.TOOLS
    )
    return f"{{{encode_compactly(lists.TOOLS)}:[\n{lines}\n]{rest}}}\n"


def encode_compactly(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


if __name__ == "__main__":
    sys.exit(main())
