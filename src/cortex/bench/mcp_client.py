"""A minimal MCP client that talks to a server over stdio."""

import asyncio
import json
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from cortex.errors import Unavailable

LINE_BYTES_MAX = 4 << 20
HANDSHAKE = {
    "protocolVersion": "2025-06-18",
    "capabilities": {},
    "clientInfo": {"name": "cortex-benchmark", "version": "1"},
}


@asynccontextmanager
async def run_server(
    command: Sequence[str], environ: Mapping[str, str], *, seconds: float, cwd: Path | None = None
) -> AsyncIterator[Process]:
    """Yield an initialized server, and kill it afterwards. Raises Unavailable if the block exceeds `seconds`."""
    server = await asyncio.create_subprocess_exec(
        *command, cwd=cwd, env=environ, stdin=PIPE, stdout=PIPE, stderr=DEVNULL, limit=LINE_BYTES_MAX
    )
    try:
        async with asyncio.timeout(seconds):
            await send_request(server, "initialize", HANDSHAKE)
            send_message(server, {"method": "notifications/initialized"})
            yield server
    except TimeoutError:
        raise Unavailable(f"the MCP server did not respond within {seconds} s") from None
    finally:
        if server.returncode is None:
            server.kill()
        await server.wait()


def send_message(process: Process, message: dict[str, Any]) -> None:
    assert process.stdin is not None
    process.stdin.write(json.dumps({"jsonrpc": "2.0"} | message).encode() + b"\n")


async def send_request(process: Process, method: str, params: dict[str, Any]) -> Any:
    """Send a request and return its result. Raises Unavailable for an error response."""
    assert process.stdout is not None
    send_message(process, {"id": method, "method": method, "params": params})
    while line := await process.stdout.readline():
        response = json.loads(line)
        if response.get("id") != method or "method" in response:
            continue
        if "error" in response or response["result"].get("isError"):
            raise Unavailable(f"the MCP server returned an error for {method}: {line.decode()[:200]}")
        return response["result"]
    raise Unavailable("the MCP server exited before it responded")
