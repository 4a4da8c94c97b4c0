"""Differences between protocol versions: batches, the version header, streams, roots and error codes."""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest
from network_clients import ACCEPT_HEADER, INITIALIZE, begin_session, events, headers, message

from client import spawn_server
from cortex.mcp.initialize import VERSIONS
from cortex.mcp.jsonrpc import BATCH_VERSION, MCP_BATCH_MESSAGES_MAX
from cortex.mcp.project import detect_project
from cortex.mcp.transports.http_sessions import MCP_LISTENERS_MAX
from nodes import Node

NEWEST = "2026-07-28"
INITIALIZED = message("notifications/initialized")
RECALL = {"name": "cortex_recall", "arguments": {}}

Exchange = Callable[[object], Any]


@pytest.fixture
def http(shared_node: Node) -> Iterator[httpx2.Client]:
    given = headers(shared_node.key) | ACCEPT_HEADER
    with httpx2.Client(base_url=shared_node.url, headers=given, timeout=60) as client:
        yield client


def begin(http: httpx2.Client, version: str = VERSIONS[-1]) -> None:
    http.headers["mcp-session-id"] = begin_session(http, "", version)


def data_of(stream: httpx2.Response) -> Iterator[str]:
    return (line[6:] for line in stream.iter_lines() if line.startswith("data: "))


@pytest.fixture(params=["stdio", "proxy and websocket", "http", "sse"])
def exchange(
    request: pytest.FixtureRequest, http: httpx2.Client, shared_node: Node, tmp_path: Path
) -> Iterator[Exchange]:
    """Sends JSON in a conversation of the version with batches, and returns the JSON that comes back."""
    if request.param == "http":
        begin(http, BATCH_VERSION)
        yield lambda sent: http.post("/mcp", json=sent, headers={"accept": "application/json"}).json()
    elif request.param == "sse":
        with http.stream("GET", "/sse") as stream:
            data = data_of(stream)
            place = next(data)
            http.post(place, json=message("initialize", 0, INITIALIZE | {"protocolVersion": BATCH_VERSION}))
            next(data)
            yield lambda sent: json.loads(http.post(place, json=sent).text or next(data))
    else:
        beside = {} if request.param == "stdio" else {"CORTEX_DB": str(shared_node.db)}
        with spawn_server(tmp_path, CORTEX_EMBEDDER_KIND="none", **beside) as client:
            client.initialize(version=BATCH_VERSION)

            def by_lines(sent: object) -> Any:
                client.write(json.dumps(sent).encode() + b"\n")
                return json.loads(client.process.stdout.readline())

            yield by_lines


def test_a_batch_gets_one_list_of_answers(exchange: Exchange) -> None:
    pings = [message("ping", number) for number in range(10, 11 + MCP_BATCH_MESSAGES_MAX)]
    # The id 1 belongs to the handshake, and may still be in use just after its answer has arrived.
    bad = [7, message("ping", 2), message("initialize", 4, INITIALIZE)]

    answers = exchange([message("ping", 2), INITIALIZED, message("tools/call", 3, RECALL), *bad])

    assert sorted(answer["id"] for answer in answers if "result" in answer) == [2, 3]
    assert [answer["id"] for answer in answers if "error" in answer] == [None, 2, 4]
    assert [answer["error"]["code"] for answer in exchange([7])] == [-32600]
    assert [exchange(sent)["error"]["code"] for sent in ([], pings)] == [-32600, -32600]
    assert len([answer["result"] for answer in exchange(pings[1:])]) == MCP_BATCH_MESSAGES_MAX


def test_a_batch_of_notifications_is_only_accepted(http: httpx2.Client) -> None:
    begin(http, BATCH_VERSION)

    assert http.post("/mcp", json=[INITIALIZED]).status_code == 202


def test_later_versions_have_no_batches(http: httpx2.Client) -> None:
    begin(http, "2025-06-18")

    assert http.post("/mcp", json=[message("ping", 1)]).status_code == 400
    assert http.post("/mcp", json=message("ping", 1)).status_code == 200


def test_each_request_of_a_batch_counts_against_the_rate_of_its_key(http: httpx2.Client) -> None:
    key = http.post("/v1/keys", json={"name": "batcher", "scopes": ["read"], "per_minute": 5}).json()
    http.headers.update(headers(key["secret"]))
    begin(http, BATCH_VERSION)

    answers = http.post("/mcp", json=[message("ping", number) for number in range(1, 51)]).json()

    assert len(answers) == 50
    assert 3 <= sum("result" in answer for answer in answers) <= 10


def test_the_version_header_is_checked(http: httpx2.Client) -> None:
    def status(method: str, version: str) -> int:
        return http.request(
            method, "/mcp", json=message("ping", 1), headers={"mcp-protocol-version": version}
        ).status_code

    assert status("POST", "1999-01-01") == 400
    begin(http)

    assert {status(method, bad) for method in ("POST", "GET", "DELETE") for bad in ("1999-01-01", "", NEWEST)} == {400}
    assert {status("POST", version) for version in VERSIONS} == {200}


def test_a_session_has_several_streams_and_each_message_goes_to_one(http: httpx2.Client) -> None:
    begin(http)
    fact = http.post("/v1/facts", json={"content": "Watched on many streams"}).json()["id"]
    http.post("/mcp", json=message("resources/subscribe", 1, {"uri": f"cortex://facts/{fact}"}))
    with ExitStack() as stack:
        oldest, *others, newest = [
            stack.enter_context(http.stream("GET", "/mcp")) for _ in range(MCP_LISTENERS_MAX + 1)
        ]
        assert list(data_of(oldest)) == []

        http.delete(f"/v1/facts/{fact}")

        assert fact in next(data_of(newest))
        http.delete("/mcp")
        assert {(stream.status_code, len(list(data_of(stream)))) for stream in others} == {(200, 0)}


def envelope(**capabilities: object) -> dict[str, Any]:
    about = {"protocolVersion": NEWEST, "clientInfo": INITIALIZE["clientInfo"], "clientCapabilities": capabilities}
    return {"_meta": {f"io.modelcontextprotocol/{name}": value for name, value in about.items()}}


def ask_alone(http: httpx2.Client, method: str, params: dict[str, Any]) -> Any:
    named = {"mcp-protocol-version": NEWEST, "mcp-method": method, "mcp-name": params.get("name") or params["uri"]}
    answer = http.post("/mcp", json=message(method, 1, params), headers=named)
    return events(answer.text)[-1] if "event-stream" in answer.headers["content-type"] else answer.json()


@pytest.mark.parametrize("uri", ["cortex://facts/ffffffff", "cortex://nothing/here"])
def test_missing_resource_error_code_depends_on_the_version(http: httpx2.Client, uri: str) -> None:
    errors = [ask_alone(http, "resources/read", {"uri": uri} | envelope())["error"]]
    for version in VERSIONS:
        named = {"mcp-session-id": begin_session(http, "", version)}
        errors.append(http.post("/mcp", json=message("resources/read", 1, {"uri": uri}), headers=named).json()["error"])

    assert [error["code"] for error in errors] == [-32602] + [-32002] * len(VERSIONS)
    assert {error["data"]["uri"] for error in errors} == {uri}


@pytest.mark.parametrize("transport", ["stdio", "proxy", "http"])
def test_newest_version_requests_roots_through_a_result(
    http: httpx2.Client, shared_node: Node, tmp_path: Path, transport: str
) -> None:
    call = {"name": "cortex_store", "arguments": {"content": f"Rooted by {transport}"}} | envelope(roots={})
    beside = {"CORTEX_DB": str(shared_node.db)} if transport == "proxy" else {}
    with spawn_server(tmp_path, CORTEX_EMBEDDER_KIND="none", **beside) as client:
        client.ask("server/discover", envelope(roots={}))
        ask = partial(ask_alone, http) if transport == "http" else client.ask
        for folder in (tmp_path / "first", tmp_path / "second"):
            folder.mkdir()

            asked = ask("tools/call", call)["result"]
            [(key, request)] = asked["inputRequests"].items()
            again = call | {"requestState": asked["requestState"]}
            stored = ask("tools/call", again | {"inputResponses": {key: {"roots": [{"uri": folder.as_uri()}]}}})

            assert asked["resultType"] == "input_required"
            assert request["method"] == "roots/list"
            assert detect_project(folder) == stored["result"]["structuredContent"]["project"]

        unrooted = ask("tools/call", again)["result"]["structuredContent"]
        named = ask("tools/call", call | {"arguments": {"content": "Named", "project": "named"}})
        prompt = ask("prompts/get", {"name": "recall_briefing"} | envelope(roots={}))

    assert not unrooted["duplicate"]
    assert [each["result"]["resultType"] for each in (named, prompt)] == ["complete", "input_required"]
