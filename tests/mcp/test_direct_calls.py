"""Tool calls that bypass the SDK get the SDK's responses, and lose no acknowledged store."""

import copy
import json
import random
import re
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import httpx2
import pytest
from network_clients import ACCEPT_HEADER, events, headers

import cortex
import forked
from client import START, connect_client, environment, message, run_with, spawn_server
from cortex.mcp import initialize
from cortex.mcp.transports import direct_calls
from postgres_servers import wait_until

SLOW = (Path(__file__).parent / "slow_server.py").read_text(encoding="utf-8")
ONLY_SDK = f"""
from cortex.mcp import lists
from cortex.mcp.transports import direct_calls
direct_calls.read_message = lists.answer_fixed_request = lambda *_: None
{SLOW}"""
REPORTS_SDK = f"""
import atexit, pathlib, sys
atexit.register(lambda: pathlib.Path("sdk").write_text(str("mcp_types" in sys.modules)))
{START}"""

STATELESS = initialize.STATELESS_VERSION
META = "io.modelcontextprotocol/"
FACT = "Invoices are sent on the 3rd 🧾"
CALLS = [
    {"name": "cortex_search", "arguments": {"query": "invoices 🧾", "project": "user"}},
    {"name": "cortex.search", "arguments": {"query": "invoices"}},
    {"name": "cortex_store", "arguments": {"content": FACT, "project": "user"}},
    {"name": "cortex_recall", "arguments": {}},
    {"name": "cortex_show", "arguments": {"id": "ffffffff"}},
    {"name": "cortex_count", "arguments": {"steps": 1}},
    {"name": "cortex_break", "arguments": {}},
    {"name": "cortex_missing", "arguments": {}},
]
ROOTS = {"roots": [{"uri": "file:///", "name": "top"}]}
PATHS = [
    *[(name,) for name in ("jsonrpc", "id", "method", "params", "result", "extra")],
    *[("params", name) for name in ("name", "arguments", "_meta", "task", "requestState", "inputResponses", "extra")],
    *[("params", "arguments", name) for name in ("query", "top_k", "max_tokens", "meta", "extra")],
    *[("params", "_meta", name) for name in ("progressToken", "progress_token", "cortex/structured", "traceparent")],
    *[("params", "_meta", META + name) for name in ("protocolVersion", "clientInfo", "clientCapabilities", "logLevel")],
]
VALUES = [
    *(None, True, 0, -1, 1.0, 1.5, 2**53, 10**30, float("nan"), "", "7", "ping", "tools/list", "roots", STATELESS),
    *("\ud83e", "a\nb\u2028", [], ["a"], {}, {"name": "a"}, {"roots": {}}, {"roots": ROOTS}, {"roots": {"roots": [1]}}),
    json.loads("[" * 220 + "]" * 220),
]
# Times, ages and ids, and the token counts that depend on them.
UNIQUE = re.compile(r'\d{4}-[\d-]+T[\d:.]+Z|\b\d+[sm]\b|\b[0-9a-f]{8}[0-9a-f-]*\b|"tokens": \d+')


def make_hello(version, name="a program", capabilities=None):
    return {
        "protocolVersion": version,
        "capabilities": capabilities or {},
        "clientInfo": {"name": name, "version": "1"},
    }


def make_meta(hello):
    if hello["protocolVersion"] != STATELESS:
        return {}
    return {META + name.replace("capabilities", "clientCapabilities"): value for name, value in hello.items()}


def make_opening(hello):
    if meta := make_meta(hello):
        return message("server/discover", 0, {"_meta": meta})
    return message("initialize", 0, hello) + message("notifications/initialized")


def generate_requests(seed, hello, count):
    """Yield tool calls as clients send them, and others in which one or two fields are missing or odd.

    Those that have become a notification or a response are left out, because they get no response.
    """
    source = random.Random(seed)
    for number in range(1, count + 1):
        meta = make_meta(hello) | source.choice([{}, {"progressToken": number}, {"claudecode/toolUseId": "t"}])
        params = source.choice(CALLS) | {"_meta": meta}
        if make_meta(hello) and source.random() < 0.5:
            params |= {"requestState": "roots", "inputResponses": {"roots": ROOTS}}
        request = copy.deepcopy({"jsonrpc": "2.0", "id": number, "method": "tools/call", "params": params})
        for *parents, name in source.sample(PATHS, source.choice([0, 1, 1, 2])):
            with suppress(LookupError, TypeError):  # the first change replaced the parent
                change_field(request, parents, name, source)
        is_call = request.get("method") == "tools/call" and isinstance(request.get("params"), dict)
        if "id" in request and (is_call or not isinstance(request.get("result"), dict)):
            yield json.dumps(request, ensure_ascii=source.random() < 0.5).encode(errors="backslashreplace") + b"\n"


def change_field(document, parents, name, source):
    for parent in parents:
        document = document[parent]
    if name in document and source.random() < 0.2:
        del document[name]
    else:
        document[name] = copy.deepcopy(source.choice(VALUES))


def mask_unique_values(replies):
    return UNIQUE.sub("…", json.dumps(replies, sort_keys=True))


def count_direct_calls(requests, hello):
    client = initialize.read_client(make_opening(hello).splitlines()[0])
    return sum(direct_calls.read_call(direct_calls.read_message(line), client) is not None for line in requests)


def exchange(client, line, roots=None):
    """Send a request, answer the server's requests with `roots`, and return the messages up to the response."""
    client.write(line)
    replies = []
    while "method" in (reply := client.receive()):
        if "id" in reply:
            client.write(json.dumps({"jsonrpc": "2.0", "id": reply.pop("id"), **roots}).encode() + b"\n")
        replies.append(reply)
    return [*replies, reply]


@contextmanager
def open_both_ways(folder, hello):
    with ExitStack() as stack:
        clients = [
            stack.enter_context(spawn_server(folder, code=code, CORTEX_EMBEDDER_KIND="none", CORTEX_DB=f"{name}.db"))
            for name, code in (("direct", SLOW), ("sdk", ONLY_SDK))
        ]
        for client in clients:
            exchange(client, make_opening(hello))
        yield clients


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 12))])
@pytest.mark.parametrize(
    "hello",
    [
        make_hello("2025-06-18", "claude-code"),
        make_hello("2025-11-25"),
        make_hello(STATELESS, capabilities={"roots": {}}),
    ],
    ids=lambda hello: hello["protocolVersion"],
)
def test_stdio_responses_match_the_sdk(tmp_path, hello, seed):
    requests = list(generate_requests(seed, hello, 300))
    assert 0.3 < count_direct_calls(requests, hello) / len(requests) < 0.8

    with open_both_ways(tmp_path, hello) as (direct, sdk):
        for line in requests:
            assert mask_unique_values(exchange(direct, line)) == mask_unique_values(exchange(sdk, line)), line


@pytest.mark.parametrize(
    "roots",
    [
        {"result": {"roots": [{"uri": "file:///srv/my%20shop"}]}},
        {"result": {"roots": [{"uri": "file:///srv/a/../my shop", "name": "shop", "_meta": {}}]}},
        {"result": {"roots": []}},
        {"result": {"roots": [{"uri": "https://example.com"}, {"uri": "file:///srv/shop"}]}},
        {"result": {"roots": None}},
        {"error": {"code": -32601, "message": "no roots"}},
    ],
)
def test_roots_choose_the_same_project_as_with_the_sdk(tmp_path, roots):
    call = {"name": "cortex_store", "arguments": {"content": "One"}}
    with open_both_ways(tmp_path, make_hello("2025-11-25", capabilities={"roots": {}})) as clients:
        direct, sdk = [exchange(client, message("tools/call", 1, call), roots) for client in clients]

    assert direct[0] == sdk[0]
    assert direct[1]["result"]["structuredContent"]["project"] == sdk[1]["result"]["structuredContent"]["project"]


@contextmanager
def open_http_session(folder, code, hello):
    environ = environment(folder, CORTEX_SERVE_PORT="0", CORTEX_EMBEDDER_KIND="none")
    made = forked.run([sys.executable, "-m", "cortex", "init", "--json"], env=environ, capture_output=True, check=True)
    command = [sys.executable, "-c", code, "node"]
    with subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            url = process.stdout.readline().decode().strip()
            sent = headers(json.loads(made.stdout)["api_key"], content_type="application/json") | ACCEPT_HEADER
            with httpx2.Client(base_url=url, headers=sent, timeout=60) as http:
                opened = http.post("/mcp", content=message("initialize", 0, hello))
                http.headers["mcp-session-id"] = opened.headers["mcp-session-id"]
                yield http
        finally:
            process.kill()


def post(http, line):
    response = http.post("/mcp", content=line)
    return response.status_code, mask_unique_values(events(response.text) or response.json())


def test_http_responses_match_the_sdk(tmp_path):
    hello = make_hello("2025-11-25")
    requests = list(generate_requests(20, hello, 150))
    replies = []
    for name, code in (("direct", SLOW), ("sdk", ONLY_SDK)):
        (tmp_path / name).mkdir()
        with open_http_session(tmp_path / name, code, hello) as http:
            replies.append([post(http, line) for line in requests])

    for line, direct, sdk in zip(requests, *replies, strict=True):
        assert direct == sdk, line


@pytest.mark.parametrize("version", ["2025-06-18", STATELESS])
def test_a_usual_session_never_loads_the_sdk(tmp_path, version):
    hello = make_hello(version, "claude-code", {"roots": {"listChanged": True}})
    meta = make_meta(hello) | {"progressToken": 1}
    with spawn_server(tmp_path, code=REPORTS_SDK, fresh=True, CORTEX_EMBEDDER_KIND="none") as client:
        exchange(client, make_opening(hello))
        for number, call in enumerate(CALLS, 1):
            exchange(client, message("tools/call", number, call | {"_meta": meta}), {"result": ROOTS})
        client.send("notifications/cancelled", {"requestId": 1}, notify=True)
        client.send("notifications/roots/list_changed", notify=True)
        assert exchange(client, message("tools/list", 20, {"_meta": meta}))[0]["result"]["tools"]
        if version != STATELESS:
            assert client.ask("ping")["result"] == {}

    assert (tmp_path / "sdk").read_text(encoding="utf-8") == "False"


def test_a_call_keeps_running_while_the_sdk_joins_the_session(tmp_path):
    with connect_client(tmp_path, code=SLOW) as client:
        held = client.send("tools/call", {"name": "cortex_hold", "_meta": {"progressToken": 1}})
        assert client.receive()["method"] == "notifications/progress"

        assert client.ask("prompts/get", {"name": "recall_briefing"})["result"]["messages"]

        client.send("tools/call", {"name": "cortex_hold", "arguments": {"release": True}})
        assert held in {client.receive()["id"] for _ in range(2)}


def test_roots_are_read_after_a_slow_start_of_the_sdk(tmp_path):
    stalled = f"""
import time
from cortex.mcp import project
from cortex.mcp.transports import stdio_sdk
build = stdio_sdk.build
stdio_sdk.build = lambda at: time.sleep(project.MCP_ROOTS_SECONDS) or build(at)
{START}"""
    (tmp_path / "shop").mkdir()
    with spawn_server(tmp_path, code=stalled, CORTEX_EMBEDDER_KIND="none") as client:
        exchange(client, make_opening(make_hello("2025-11-25", capabilities={"roots": {}})))
        client.send("tools/call", {"name": "cortex_store", "arguments": {"content": "One"}})
        request = client.receive()
        client.send("no/such/method")
        assert "error" in client.receive()
        response = {"jsonrpc": "2.0", "id": request["id"], "result": {"roots": [{"uri": (tmp_path / "shop").as_uri()}]}}

        (stored,) = exchange(client, json.dumps(response).encode() + b"\n")

    assert stored["result"]["structuredContent"]["project"].startswith("shop")


def test_tools_still_work_if_the_sdk_cannot_be_loaded(tmp_path):
    broken = f"import sys; sys.modules['cortex.mcp.transports.stdio_sdk'] = None; {START}"
    with connect_client(tmp_path, code=broken, CORTEX_EMBEDDER_KIND="none") as client:
        assert client.ask("prompts/get", {"name": "recall_briefing"})["error"]["code"] == -32603

        assert client.call("cortex_store", {"content": "One"})["content"] == "One"


@pytest.mark.parametrize("code", [SLOW, ONLY_SDK], ids=["direct", "sdk"])
def test_a_call_that_outlasts_the_input_gets_an_error(tmp_path, code):
    lines = make_opening(make_hello("2025-11-25")) + message("tools/call", 1, {"name": "cortex_hold"})

    last = json.loads(run_with(tmp_path, lines, code=code).stdout.splitlines()[-1])

    assert last == {"jsonrpc": "2.0", "id": 1, "error": {"code": -32000, "message": "Connection closed"}}


def make_store(number):
    arguments = {"content": f"Parcel {number} left", "key": f"parcel-{number}", "project": "shop"}
    return message(
        "tools/call", number, {"name": "cortex_store", "arguments": arguments, "_meta": {"progressToken": 1}}
    )


def list_keys(folder):
    with cortex.open(folder / "memory.db", home=folder, embedder_kind="none") as memory:
        return {fact.key for fact in memory.list_facts(project="shop", limit=200)}


@pytest.mark.parametrize("ending", ["cancellation", "slow reader", "signal", "end of input"])
def test_no_acknowledged_store_is_lost(tmp_path, ending):
    count = 150
    lines = [make_store(number) for number in range(1, count + 1)]
    if ending == "cancellation":
        for number in range(3, count, 3):
            lines[number] += message("notifications/cancelled", None, {"requestId": number})

    with connect_client(tmp_path, CORTEX_EMBEDDER_KIND="none") as client:
        client.write(b"".join(lines))
        if ending == "slow reader":  # the responses are more than the pipe holds
            wait_until(lambda: len(list_keys(tmp_path)) == count)
        output = [client.process.stdout.readline() for _ in range(count if ending == "slow reader" else 10)]
        if ending == "signal":
            client.process.send_signal(signal.SIGTERM)
        client.process.stdin.close()
        output += client.process.stdout.readlines()
        assert client.process.wait(60) == 0

    replies = [reply for reply in map(json.loads, output) if "id" in reply]
    stored = {f"parcel-{reply['id']}" for reply in replies if reply.get("result", {}).get("isError") is False}
    assert stored <= list_keys(tmp_path)
    assert len(stored) >= (count if ending == "slow reader" else 10)
    assert len({reply["id"] for reply in replies}) == len(replies)
