"""Write mcp/lists.json and code/tools.json: the MCP server's tools, prompts and resources, as the SDK lists them.

Run `make lists` after changing an operation, a prompt or a resource. With `--check`, only compare.
"""

import asyncio
import json
import sys
from collections.abc import Sequence
from typing import Any

from mcp.shared.message import SessionMessage
from msgspec import structs

from cortex import settings
from cortex.dispatch.catalog import CODE_OPERATIONS, OPERATIONS
from cortex.mcp import initialize, jsonrpc, lists
from cortex.mcp.connection import identify_stdio
from cortex.mcp.project import ProjectResolver
from cortex.mcp.server import build
from cortex.mcp.session import ClientSession
from cortex.mcp.transports.sdk_stream import Channel
from cortex.ops.operation import Operation
from cortex.parts import TOOL_LIST

HELLO = {
    "protocolVersion": initialize.VERSIONS[-1],
    "capabilities": {},
    "clientInfo": {"name": "generate_lists", "version": "1"},
}


def main() -> int:
    results = asyncio.run(fetch_lists())
    code = CODE_OPERATIONS.require("generate the lists")
    core = [operation for operation in OPERATIONS if operation not in code]
    files = {
        lists.LISTS: f"{{{render_tools(results, core)}{render_other_lists(results)}}}\n",
        TOOL_LIST.require("generate the lists"): f"{{{render_tools(results, code)}}}\n",
    }
    for path, text in files.items():
        if "--check" not in sys.argv[1:]:
            path.write_text(text, encoding="utf-8")
        elif not path.exists() or path.read_text(encoding="utf-8") != text:
            print(f"{path.name} is out of date: run `make lists`")
            return 1
    print("lists.json and tools.json are current")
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


def render_tools(results: dict[str, Any], operations: Sequence[Operation]) -> str:
    """Return the list of these operations' tools, with one tool and its preset per line."""
    tools = {tool["name"]: tool for tool in results[lists.TOOLS]["tools"]}
    lines = ",\n".join(
        encode_compactly({"preset": operation.mcp.preset, "tool": tools[operation.tool_name]})
        for operation in operations
        if operation.mcp is not None
    )
    return f"{encode_compactly(lists.TOOLS)}:[\n{lines}\n]"


def render_other_lists(results: dict[str, Any]) -> str:
    names = [name for name in lists.METHODS if name != lists.TOOLS]
    return "".join(f",\n{encode_compactly(name)}:{encode_compactly(results[name])}" for name in names)


def encode_compactly(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


if __name__ == "__main__":
    sys.exit(main())
