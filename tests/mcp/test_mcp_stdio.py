"""The stdio server responds quickly, tolerates junk, exits with its client, and prints only protocol messages."""

import json
import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from mcp_types import jsonrpc_message_adapter

import forked
from client import INITIALIZE, START, Client, ToolError, connect_client, environment, message, run_with
from cortex.base import limits
from cortex.mcp.transports import sdk_stream
from readiness import is_ready

SLOW = (Path(__file__).parent / "slow_server.py").read_text()
# What a server may take beyond the MCP SDK, which is most of it and grows by itself.
OWN_KB = 34_816
SDK_ALONE = (
    "import mcp.server.lowlevel; print(*(line for line in open('/proc/self/status') if line.startswith('VmRSS')))"
)
# Of one that holds as many requests as it may.
FULL_KB = 184_320


def status(client: Client, name: str) -> int:
    text = Path(f"/proc/{client.process.pid}/status").read_text()
    return int(next(line.split()[1] for line in text.splitlines() if line.startswith(f"{name}:")))


HELLO = message("initialize", 0, INITIALIZE) + message("notifications/initialized")


@pytest.mark.skipif(not Path("/proc").is_dir(), reason="memory is read from /proc")
def test_the_server_stays_small(tmp_path: Path) -> None:
    sdk = int(run_with(tmp_path, b"", code=SDK_ALONE, fresh=True).stdout.split()[1])
    with connect_client(tmp_path, fresh=True, CORTEX_MCP_TOOLS="all") as client:
        client.ask("tools/list")
        for number in range(20):
            client.call("cortex_store", {"content": f"Fact {number} about invoices"})
            client.call("cortex_search", {"query": "invoices"})
            client.call("cortex_recall")

        assert status(client, "VmRSS") < sdk + OWN_KB


def test_the_end_of_input_ends_the_process_without_a_child(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        client.call("cortex_store", {"content": "One"})
        children = Path(f"/proc/{client.process.pid}/task/{client.process.pid}/children")
        left = children.read_text() if children.exists() else ""
        code = client.close()

    assert code == 0
    assert left == ""


@pytest.mark.parametrize("data", [b"", b"\n\n", HELLO[:40], message("initialize", 0, INITIALIZE)])
def test_a_client_that_leaves_early_ends_the_process(tmp_path: Path, data: bytes) -> None:
    done = run_with(tmp_path, data)

    assert done.returncode == 0
    assert b"Traceback" not in done.stderr


def test_requests_sent_before_eof_are_answered(tmp_path: Path) -> None:
    call = message("tools/call", 1, {"name": "cortex_store", "arguments": {"content": "One"}})

    done = run_with(tmp_path, HELLO + call + message("tools/list", 2))

    assert {json.loads(line)["id"] for line in done.stdout.splitlines()} == {0, 1, 2}


def test_hanging_call_does_not_prevent_exit(tmp_path: Path) -> None:
    with connect_client(tmp_path, code=SLOW) as client:
        client.send("tools/call", {"name": "cortex_stuck", "arguments": {}, "_meta": {"progressToken": 1}})
        assert client.receive()["method"] == "notifications/progress"
        code = client.close()

    assert code == 0


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX")
def test_server_exits_if_its_client_dies_during_startup(tmp_path: Path) -> None:
    loading = "import sys, threading, types; held = types.ModuleType('held'); sys.modules['cortex.mcp.transports.stdio_local'] = held"
    endless = f"{loading}; held.serve = lambda *_, **__: threading.Event().wait(); {START}"
    with connect_client(tmp_path, code=endless) as client:
        assert client.process.stdin is not None
        assert client.process.stdout is not None
        client.process.stdin.close()
        client.process.stdout.close()

        assert client.process.wait(60) == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_the_process_cleanly(tmp_path: Path, number: int) -> None:
    with connect_client(tmp_path) as client:
        client.call("cortex_store", {"content": "One"})
        client.process.send_signal(number)

        assert client.process.wait(60) == 0


def test_client_that_stops_reading_does_not_prevent_exit(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        assert client.process.stdin is not None
        os.set_blocking(client.process.stdin.fileno(), False)
        sent = 0
        # Until both pipes are full, and the server reads no more either.
        while sent < 100 * sdk_stream.MCP_PENDING_MAX and is_ready(client.process.stdin, 2, select.POLLOUT):
            sent += 1
            os.write(client.process.stdin.fileno(), message("tools/list", sent))
        assert sent < 100 * sdk_stream.MCP_PENDING_MAX
        assert status(client, "VmRSS") < FULL_KB
        client.process.terminate()

        assert client.process.wait(60) == 0


JUNK = [
    b"hello",
    b"{",
    b"\xff\xfe\x00",
    b"null",
    b"[]",
    b'"text"',
    b"[" * 10_000,
    b'{"jsonrpc":"2.0"}',
    b'{"jsonrpc":"2.0","id":7,"method":5}',
    b'{"jsonrpc":"2.0","id":{"a":1},"method":"ping"}',
    b'{"jsonrpc":"2.0","id":9,"method":"no/such/method"}',
    b'{"jsonrpc":"2.0","id":10,"method":"tools/call","params":[]}',
    b'{"jsonrpc":"2.0","id":11,"method":"tools/call","params":{"name":5}}',
    b'{"jsonrpc":"2.0","method":"notifications/nothing"}',
    b'{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":12345}}',
    b'{"jsonrpc":"2.0","id":99,"result":{}}',
    b'{"jsonrpc":"2.0","id":0,"method":"initialize","params":{}}',
]


def test_junk_lines_are_answered_or_dropped_and_nothing_else_is_printed(tmp_path: Path) -> None:
    ping = message("ping", 77)

    done = run_with(tmp_path, HELLO + b"\n".join(JUNK) + b"\n" + ping)

    answers = [jsonrpc_message_adapter.validate_json(line, by_name=False) for line in done.stdout.splitlines()]
    assert done.returncode == 0
    assert 77 in {getattr(answer, "id", None) for answer in answers}
    assert b"Traceback" not in done.stderr


@pytest.mark.parametrize("first", JUNK[::3], ids=range(len(JUNK[::3])))
def test_junk_as_the_first_line_does_not_end_the_conversation(tmp_path: Path, first: bytes) -> None:
    done = run_with(tmp_path, first + b"\n" + message("initialize", 1, INITIALIZE) + message("ping", 2))

    answers = [jsonrpc_message_adapter.validate_json(line, by_name=False) for line in done.stdout.splitlines()]
    assert {1, 2} <= {getattr(answer, "id", None) for answer in answers}


def test_oversized_line_is_refused_without_buffering(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        client.write(b"x" * (limits.MCP_LINE_BYTES_MAX + 10) + b"\n")
        refused = client.receive()
        answer = client.ask("ping")

    assert refused["id"] is None
    assert str(limits.MCP_LINE_BYTES_MAX) in refused["error"]["message"]
    assert answer["result"] == {}


def test_a_stray_print_goes_to_standard_error(tmp_path: Path) -> None:
    call = message("tools/call", 1, {"name": "cortex_count", "arguments": {}})
    done = run_with(tmp_path, HELLO + call, code=SLOW)

    assert b"a stray print" in done.stderr
    for line in done.stdout.splitlines():
        jsonrpc_message_adapter.validate_json(line, by_name=False)


def test_unexpected_error_is_logged_and_reported_without_details(tmp_path: Path) -> None:
    with connect_client(tmp_path, code=SLOW) as client:
        found = client.call("cortex_break_down")
        after = client.call("cortex_count")

    assert ToolError("internal") == found
    assert "secret" not in found.text
    assert after == {"done": 3}


def test_lines_that_came_with_the_first_one_are_not_lost(tmp_path: Path) -> None:
    calls = [
        message("tools/call", n, {"name": "cortex_store", "arguments": {"content": f"Fact {n}"}}) for n in range(1, 30)
    ]

    done = run_with(tmp_path, HELLO + b"".join(calls))

    assert set(range(30)) == {json.loads(line)["id"] for line in done.stdout.splitlines()}
    assert len(done.stdout.splitlines()) == 30


def test_progress_is_opt_in_and_monotonic(tmp_path: Path) -> None:
    with connect_client(tmp_path, code=SLOW) as client:
        number = client.send(
            "tools/call", {"name": "cortex_count", "arguments": {"steps": 500}, "_meta": {"progressToken": "p"}}
        )
        told = []
        while "method" in (found := client.receive()):
            told.append(found["params"])
        silent = client.send("tools/call", {"name": "cortex_count", "arguments": {"steps": 5}})
        answer = client.receive()

    assert number == found["id"]
    assert [params["progressToken"] for params in told] == ["p"] * len(told)
    assert sorted({params["progress"] for params in told}) == [params["progress"] for params in told]
    assert told[-1] == {"progressToken": "p", "progress": 500, "total": 500, "message": "steps"}
    assert len(told) < 50
    assert silent == answer["id"]


def test_cancelling_interrupts_only_that_call(tmp_path: Path) -> None:
    process = forked.Popen(
        [sys.executable, "-c", SLOW], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        env=environment(tmp_path), cwd=tmp_path,
    )  # fmt: skip
    with process:
        client = Client(process)
        client.initialize()
        assert process.stderr is not None
        number = client.send("tools/call", {"name": "cortex_wait", "arguments": {}})
        assert any(b"reading" in line for line in process.stderr)
        assert client.call("cortex_count") == {"done": 3}

        client.send("notifications/cancelled", {"requestId": number}, notify=True)

        assert any(b"interrupted" in line for line in process.stderr)
        assert "id" in client.call("cortex_store", {"content": "still here"})
        assert process.stdin is not None
        process.stdin.close()
        assert process.wait(60) == 0


def test_invalid_ids_are_refused_and_the_session_survives(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        for line in (
            rb'{"jsonrpc":"2.0","id":"\ud800","method":"ping"}',
            b'{"jsonrpc":"2.0","id":1.5,"method":"ping"}',
            b'{"jsonrpc":"2.0","id":true,"method":"ping"}',
            b'{"jsonrpc":"2.0","id":null,"method":"ping"}',
        ):
            client.write(line + b"\n")
            assert client.receive()["error"]["code"] == -32600

        assert client.ask("ping")["result"] == {}


def test_half_an_emoji_in_a_tool_call_is_replaced(tmp_path: Path) -> None:
    params = rb'{"name":"cortex_store","arguments":{"content":"Ship it \ud83d\ude80 now \ud83d, not \\ud83d"}}'
    with connect_client(tmp_path) as client:
        client.write(b'{"jsonrpc":"2.0","id":"a","method":"tools/call","params":' + params + b"}\n")
        assert not client.receive()["result"].get("isError")

        found = client.ask("tools/call", {"name": "cortex_search", "arguments": {"query": "ship"}})
        assert "Ship it \U0001f680 now \ufffd, not \\" in found["result"]["content"][0]["text"]
