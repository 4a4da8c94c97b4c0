"""Clients for an MCP server in a subprocess: a raw JSON-RPC client, and the SDK's client.

with connect_client(tmp_path) as client:
    client.call("cortex_store", {"content": "Invoices are sent on the 3rd"})["id"]
    client.call("cortex_show", {"id": "ffffffff"}) == ToolError("not_found", ...)
"""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.mcp.message_streams import message_streams

import forked
from cortex.base import limits
from mcp import ClientSession, StdioServerParameters, stdio_client

START = "import sys; from cortex import settings; from cortex.mcp.transports.stdio import run; sys.exit(run(settings.load()))"
INITIALIZE = {
    "protocolVersion": "2025-06-18",
    "capabilities": {},
    "clientInfo": {"name": "line-client", "version": "1"},
}


@dataclass(frozen=True)
class ToolError:
    """A tool error, with its kind and its full text."""

    kind: str
    text: str = field(compare=False, default="")


def environment(folder: Path, **variables: str) -> dict[str, str]:
    """Return an environment whose home and database are in `folder`, with `variables` added."""
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("CORTEX_", "CLAUDE_", "WORKSPACE_"))
    }
    return (
        inherited | {"HOME": str(folder), "CORTEX_RESIDENT": "off", "CORTEX_DB": str(folder / "memory.db")} | variables
    )


@dataclass
class Client:
    """A client that exchanges JSON-RPC lines with a server process."""

    process: subprocess.Popen[bytes]
    last_id: int = 0

    def send(self, method: str, params: dict[str, Any] | None = None, *, notify: bool = False) -> int:
        self.last_id += not notify
        message = {"jsonrpc": "2.0", "method": method} | ({} if params is None else {"params": params})
        self.write(json.dumps(message if notify else message | {"id": self.last_id}).encode() + b"\n")
        return self.last_id

    def write(self, data: bytes) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(data)
        self.process.stdin.flush()

    def receive(self) -> dict[str, Any]:
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        assert line, "the server left"
        reply: dict[str, Any] = json.loads(line)
        assert reply["jsonrpc"] == "2.0"
        return reply

    def ask(self, method: str, params: dict[str, Any] | None = None) -> dict[str, Any]:
        """Send a request and wait for its response. Other messages are discarded."""
        number = self.send(method, params)
        while (reply := self.receive()).get("id") != number or "method" in reply:
            pass
        return reply

    def initialize(self, name: str = "line-client", version: str = "2025-06-18") -> dict[str, Any]:
        hello = INITIALIZE | {"protocolVersion": version, "clientInfo": {"name": name, "version": "1"}}
        response = self.ask("initialize", hello)
        self.send("notifications/initialized", notify=True)
        return response

    def result(self, tool: str, arguments: dict[str, Any] | None = None) -> dict[str, Any]:
        """Call a tool, and return the complete result."""
        response = self.ask("tools/call", {"name": tool, "arguments": arguments or {}})
        assert "result" in response, response
        result: dict[str, Any] = response["result"]
        return result

    def call(self, tool: str, arguments: dict[str, Any] | None = None) -> Any:
        """Call a tool, and return its structured content or its error."""
        result = self.result(tool, arguments)
        if result.get("isError"):
            text = result["content"][0]["text"]
            return ToolError(text.partition(":")[0], text)
        return result["structuredContent"]

    def text(self, tool: str, arguments: dict[str, Any] | None = None) -> str:
        return str(self.result(tool, arguments)["content"][0]["text"])

    def close(self) -> int:
        """Close the server's input, and return its exit code."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.close()
        code = self.process.wait(60)
        self.process.stdout.close()
        return code


def run_with(
    folder: Path, data: bytes, *, code: str = START, fresh: bool = False, **variables: str
) -> subprocess.CompletedProcess[bytes]:
    """Run a server with `data` as its entire input, and wait for it to exit. See `spawn_server` for `fresh`."""
    with tempfile.TemporaryFile() as errors:
        process = start_process(folder, code, variables, errors=errors.fileno(), fresh=fresh)
        assert process.stdin is not None
        assert process.stdout is not None
        with process.stdout, suppress(BrokenPipeError):
            with process.stdin:
                process.stdin.write(data)
            output = process.stdout.read()
        exit_code = process.wait(60)
        errors.seek(0)
        return subprocess.CompletedProcess(process.args, exit_code, output, errors.read())


def start_process(
    folder: Path, code: str, variables: dict[str, str], *, errors: int = 2, fresh: bool = False
) -> subprocess.Popen[bytes]:
    return forked.Popen(
        [sys.executable, "-c", code],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=errors,
        env=environment(folder, **variables),
        cwd=folder,
        fresh=fresh,
    )


def message(method: str, number: int | str | None = None, params: dict[str, Any] | None = None) -> bytes:
    """Encode a JSON-RPC line: a request if it has an id (`number`), otherwise a notification."""
    body: dict[str, Any] = {"jsonrpc": "2.0", "method": method}
    body |= {"id": number} if number is not None else {}
    body |= {"params": params} if params is not None else {}
    return json.dumps(body).encode() + b"\n"


@contextmanager
def spawn_server(folder: Path, *, code: str = START, fresh: bool = False, **variables: str) -> Iterator[Client]:
    """Start a server without the handshake. `fresh` starts a new interpreter, which is seconds slower than a fork."""
    process = start_process(folder, code, variables, fresh=fresh)
    client = Client(process)
    try:
        yield client
    except BaseException:
        process.kill()
        raise
    finally:
        if process.poll() is None:
            client.close()
        for stream in (process.stdin, process.stdout):
            assert stream is not None
            stream.close()


@contextmanager
def connect_client(folder: Path, *, code: str = START, fresh: bool = False, **variables: str) -> Iterator[Client]:
    """Start a server and complete the handshake. `variables` are settings, such as `CORTEX_MCP_TOOLS="all"`."""
    with spawn_server(folder, code=code, fresh=fresh, **variables) as client:
        client.initialize()
        yield client


@asynccontextmanager
async def session(
    folder: Path, *, code: str = START, fresh: bool = False, options: dict[str, Any] | None = None, **variables: str
) -> AsyncIterator[ClientSession]:
    """Start a server, and yield an initialized SDK session. With `fresh`, the SDK starts the process itself."""
    environ = environment(folder, **variables)
    server = StdioServerParameters(command=sys.executable, args=["-c", code], env=environ, cwd=folder)
    streams = stdio_client(server) if fresh else _streams(folder, code, variables)
    async with streams as (read, write), ClientSession(read, write, **(options or {})) as sdk_session:
        await sdk_session.initialize()
        yield sdk_session


@asynccontextmanager
async def _streams(folder: Path, code: str, variables: dict[str, str]) -> AsyncIterator[Any]:
    with spawn_server(folder, code=code, **variables) as client:
        lines = asyncio.StreamReader(limit=limits.MCP_LINE_BYTES_MAX)
        transport, _ = await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(lines), client.process.stdout
        )

        async def send(text: str) -> None:
            client.write(text.encode() + b"\n")

        async with message_streams(lines, send) as streams:
            yield streams
        transport.close()
