"""The commands with which CORTEX 4 clients start the MCP server."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import drive

from cortex.engine import CortexEngine

HELLO = {"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}


def send_request(server: Any, method: str, **params: Any) -> Any:
    print(
        json.dumps({"jsonrpc": "2.0", "id": method, "method": method, "params": params}), file=server.stdin, flush=True
    )
    return next(message for message in map(json.loads, server.stdout) if message.get("id") == method)["result"]


@pytest.mark.parametrize("words", ["cortex.mcp_server_edge", "cortex serve --stdio"])
def test_a_client_votes_in_the_data_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: str) -> None:
    monkeypatch.setenv("CORTEX_DATA", str(tmp_path / "data"))
    command = [sys.executable, "-m", *words.split(), "--project", "shop"]
    environ = {**os.environ, "CORTEX_EMBEDDER_KIND": "none"}
    with CortexEngine(tmp_path / "data/cortex.db", auto_embed=False) as engine:
        number = engine.store("shop", "Invoices go out on the 3rd")
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environ) as server:
            send_request(server, "initialize", **HELLO)
            result = send_request(server, "tools/call", name="cortex_vote", arguments={"id": f"#{number}", "value": 1})

        assert not result.get("isError"), result
        assert server.returncode == 0
        assert engine.verify_ledger().votes_checked == 1


@pytest.mark.parametrize("option", ["--port=0", "--host=127.0.0.1", "--mcp-port=0", "--http2"])
def test_stdio_refuses_network_options(option: str) -> None:
    code, _, error = drive(["serve", "--stdio", option])

    assert code == 2
    assert b"cannot combine --stdio" in error
