"""Just enough of an MCP client to drive a server over its standard input and output."""

import json
from asyncio.subprocess import Process
from typing import Any

from cortex.errors import Unavailable

LINE_BYTES_MAX = 4 << 20
HANDSHAKE = {
    "protocolVersion": "2025-06-18",
    "capabilities": {},
    "clientInfo": {"name": "cortex-benchmark", "version": "1"},
}


def send_message(process: Process, message: dict[str, Any]) -> None:
    assert process.stdin is not None
    process.stdin.write(json.dumps({"jsonrpc": "2.0"} | message).encode() + b"\n")


async def send_request(process: Process, method: str, params: dict[str, Any]) -> Any:
    """Return the result. Raises Unavailable for an error."""
    assert process.stdout is not None
    send_message(process, {"id": method, "method": method, "params": params})
    while line := await process.stdout.readline():
        answer = json.loads(line)
        if answer.get("id") != method or "method" in answer:
            continue
        if "error" in answer or answer["result"].get("isError"):
            raise Unavailable(f"the MCP server refused {method}: {line.decode()[:200]}")
        return answer["result"]
    raise Unavailable("the MCP server ended before it answered")
