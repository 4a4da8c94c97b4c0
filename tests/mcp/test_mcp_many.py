"""One MCP server per client: each stays small if a shared server runs, and exits with its client."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from test_mcp_stdio_proxy import MEMORY_KB, memory_kb, serve_node
from tests.local_model import MODELS, needs_model

from client import INITIALIZE, connect_client, environment
from nodes import run_server
from readiness import is_ready

pytestmark = [
    pytest.mark.soak,
    pytest.mark.skipif(not hasattr(os, "pidfd_open"), reason="needs Linux to look into other processes"),
]

SERVERS = 6
KILLS = 100
# Far beyond what it takes: one that stays until somebody ends it would stay for ever.
SECONDS = 60
# A program with a server of its own: it says which, passes on each line, and after each but the last waits for the answer.
PROGRAM = """
import subprocess, sys
server = subprocess.Popen([sys.executable, "-m", "cortex", "mcp", "start"], stdin=-1, stdout=-1)
print(server.pid, flush=True)
lines = sys.stdin.buffer.readlines()
for number, line in enumerate(lines, start=1):
    server.stdin.write(line)
    server.stdin.flush()
    if number < len(lines):
        server.stdout.readline()
print("said", flush=True)
server.wait()
"""
SAID = [
    {"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": INITIALIZE},
    {"jsonrpc": "2.0", "id": 2, "method": "tools/list"},
    {
        "jsonrpc": "2.0",
        "id": 3,
        "method": "tools/call",
        "params": {"name": "cortex_store", "arguments": {"content": "Invoices are sent on the 3rd"}},
    },
]


def ends_with_its_program(folder: Path, lines: int) -> bool:
    """Whether a server is gone SECONDS after its program, which was killed as soon as it had said so many lines."""
    program = subprocess.Popen(
        [sys.executable, "-c", PROGRAM],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environment(folder, CORTEX_EMBEDDER_KIND="none"),
        cwd=folder,
    )
    assert program.stdin is not None
    assert program.stdout is not None
    with program, program.stdin, program.stdout:
        server = os.pidfd_open(int(program.stdout.readline()))
        try:
            program.stdin.write(b"".join(json.dumps(line).encode() + b"\n" for line in SAID[:lines]))
            program.stdin.close()
            assert program.stdout.readline() == b"said\n"
            program.kill()
            return is_ready(server, SECONDS)
        finally:
            program.kill()
            os.close(server)


@needs_model
def test_six_mcp_servers_stay_small_and_share_one_embedder(tmp_path: Path) -> None:
    def embeds(process: int) -> bool:
        return "onnxruntime" in Path(f"/proc/{process}/maps").read_text()

    model = {"CORTEX_EMBEDDER_KIND": "local", "CORTEX_EMBEDDER_FOLDER": str(MODELS)}
    with run_server(tmp_path, **model) as node, ExitStack() as programs:
        own = {**model, "CORTEX_DB": str(node.db)}
        clients = [programs.enter_context(connect_client(tmp_path, fresh=True, **own)) for _ in range(SERVERS)]
        for client in clients:
            client.call("cortex_store", {"content": f"Invoices of {client.process.pid} are sent on the 3rd"})
        for client in clients:
            while "not embedded yet" in (found := client.text("cortex_search", {"query": "when do bills go out"})):
                pass
            assert "Invoices" in found

        assert max(map(memory_kb, clients)) < MEMORY_KB
        assert [one for one in (node.process, *(c.process.pid for c in clients)) if embeds(one)] == [node.process]


@pytest.mark.parametrize("beside_a_node", [False, True])
def test_hundred_killed_clients_leave_no_server_running(tmp_path: Path, beside_a_node: bool) -> None:
    with ExitStack() as around:
        if beside_a_node:
            around.enter_context(serve_node(tmp_path))
        left = [number for number in range(KILLS) if not ends_with_its_program(tmp_path, number % (len(SAID) + 1))]

    assert left == []
