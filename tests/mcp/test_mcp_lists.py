"""A client's initial list requests are answered before the SDK loads, with the bytes that the SDK would send."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from mcp_types.version import HANDSHAKE_PROTOCOL_VERSIONS
from sdk_answers import sdk_answers

from client import INITIALIZE, START, Client, message, run_with, spawn_server
from cortex import settings
from cortex.base import limits
from cortex.mcp import lists
from cortex.settings.value_types import TOOL_NAME_STYLES, TOOL_PRESETS

HELLO = message("initialize", 0, INITIALIZE) + message("notifications/initialized")
# Of what takes long to import, so much as a glance tells that it was.
HEAVY = ["apsw", "cortex.app", "mcp", "mcp_types", "numpy", "onnxruntime", "pydantic", "starlette", "tokenizers"]
TELLING = f"""
import sys
from cortex.mcp.transports import stdio

def written(descriptor, data, write=stdio.write_all):
    write(descriptor, data)
    print("loaded:", *(name for name in {HEAVY} if name in sys.modules), file=sys.stderr)

stdio.write_all = written
{START}
"""
AT_ONCE = f"from cortex.mcp.transports import stdio; stdio.MCP_QUIET_SECONDS = 0; {START}"


@pytest.mark.parametrize("version", HANDSHAKE_PROTOCOL_VERSIONS)
@pytest.mark.parametrize("presets", [*TOOL_PRESETS, "trust,memory"])
@pytest.mark.parametrize("names", TOOL_NAME_STYLES)
def test_list_matches_the_sdk_byte_for_byte(version: str, presets: str, names: str) -> None:
    chosen = settings.load(environ={"CORTEX_MCP_TOOLS": presets, "CORTEX_MCP_TOOL_NAMES": names})
    asked = [message(method, number) for number, method in enumerate(lists.METHODS, 1)]

    _, *expected = sdk_answers(
        message("initialize", 0, INITIALIZE | {"protocolVersion": version}), *asked, settings=chosen
    )

    assert [lists.handle_list_request(line, chosen) for line in asked] == expected


@pytest.mark.parametrize(
    ("request_id", "params"), [("a ü", None), (0, {}), (-7, {"_meta": {"progressToken": "x"}}), ("", {"_meta": {"progressToken": 3}})]
)  # fmt: skip
def test_every_form_of_list_request_matches_the_sdk(request_id: Any, params: dict[str, Any] | None) -> None:
    chosen = settings.load(environ={})
    asked = message("tools/list", request_id, params)

    expected = sdk_answers(message("initialize", "first", INITIALIZE), asked, settings=chosen)[1]

    assert lists.handle_list_request(asked, chosen) == expected


@pytest.mark.parametrize(
    "line",
    [
        b"", b"[]", b"tools/list", b'{"jsonrpc":"2.0","method":"tools/list"}', message("tools/call", 1), message("ping", 1),
        message("tools/list", 1, {"cursor": "x"}), message("tools/list", 1, {"_meta": {"progressToken": None}}),
        message("tools/list", 1, {"_meta": {"progressToken": 1, "io.modelcontextprotocol/protocolVersion": "2026-07-28"}}),
        b'{"jsonrpc":"2.0","id":true,"method":"tools/list"}', b'{"jsonrpc":"2.0","id":1,"method":"tools/list","params":[]}',
        b'{"jsonrpc":"2.0","id":1,"method":["tools/list"]}', b'{"jsonrpc":"2.0","id":1,"method":"tools/list","result":{}}',
    ],
)  # fmt: skip
def test_unusual_list_request_is_left_to_the_sdk(line: bytes) -> None:
    assert lists.handle_list_request(line, settings.load(environ={})) is None


def test_first_responses_avoid_heavy_imports(tmp_path: Path) -> None:
    done = run_with(tmp_path, HELLO + message("tools/list", 1), code=TELLING, fresh=True)

    assert [json.loads(line)["id"] for line in done.stdout.splitlines()] == [0, 1]
    assert done.stderr.decode().splitlines() == ["loaded:", "loaded:"]


def envelope(client_name: str, **more: Any) -> dict[str, Any]:
    """The parameters of a request in the stateless protocol."""
    client = {"name": client_name, "version": "1"}
    hello = {"protocolVersion": "2026-07-28", "clientInfo": client, "clientCapabilities": {"elicitation": {"form": {}}}}
    return {"_meta": {f"io.modelcontextprotocol/{key}": value for key, value in hello.items()} | more}


@pytest.mark.parametrize("params", [envelope("codex-mcp-client", progressToken=0), envelope("a program", other=1)])
def test_stateless_list_matches_the_sdk(params: dict[str, Any]) -> None:
    chosen = settings.load(environ={})
    asked = [message(method, number, params) for number, method in enumerate(lists.METHODS, 1)]

    _, *expected = sdk_answers(message("server/discover", 0, params), *asked, settings=chosen)

    early = [lists.answer_stateless_list(line, chosen) or b"" for line in asked]
    assert [*map(json.loads, expected)] == [*map(json.loads, early)]


@pytest.mark.parametrize(
    "params",
    [
        {},
        envelope("a", progressToken=None),
        envelope("a", **{"io.modelcontextprotocol/logLevel": 1}),
        envelope("a") | {"cursor": "x"},
    ],
)
def test_an_unusual_stateless_request_is_left_to_the_sdk(params: dict[str, Any]) -> None:
    assert lists.answer_stateless_list(message("tools/list", 1, params), settings.load(environ={})) is None


def test_first_stateless_responses_avoid_heavy_imports(tmp_path: Path) -> None:
    asked = message("server/discover", 0, envelope("a")) + message("tools/list", 1, envelope("a", progressToken=0))

    done = run_with(tmp_path, asked, code=TELLING, fresh=True)

    assert [json.loads(line)["id"] for line in done.stdout.splitlines()] == [0, 1]
    assert done.stderr.decode().splitlines() == ["loaded:", "loaded:"]


def test_delayed_list_request_gets_the_same_list(tmp_path: Path) -> None:
    listing = message("tools/list", 1)
    with spawn_server(tmp_path, code=AT_ONCE) as client:
        client.initialize()

        late = raw(client, listing)

    assert lists.handle_list_request(listing, settings.load(environ={})) == late


def test_responses_follow_request_order(tmp_path: Path) -> None:
    with spawn_server(tmp_path) as client:
        client.write(HELLO + message("resources/list", 1) + b" \n" + b"x" * (limits.MCP_LINE_BYTES_MAX + 10) + b"\n")
        client.write(message("tools/list", 2) + message("ping", 3) + message("tools/list", 4))
        answers = [client.receive() for _ in range(6)]

    assert [answer["id"] for answer in answers] == [0, 1, None, 2, 3, 4]
    assert re.search(rf"has {limits.MCP_LINE_BYTES_MAX + 10} bytes", answers[2]["error"]["message"])
    assert answers[3]["result"] == answers[5]["result"]


def raw(client: Client, line: bytes) -> bytes:
    """The next line that the server writes after this one."""
    assert client.process.stdout is not None
    client.write(line)
    return client.process.stdout.readline()
