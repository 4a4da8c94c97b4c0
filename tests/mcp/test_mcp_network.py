"""MCP on every network transport: features and access control."""

import asyncio
import json
import re
import socket
import subprocess
import sys
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Any

import httpx2
import pytest
import websockets
from network_clients import (
    ACCEPT_HEADER,
    INITIALIZE,
    TRANSPORTS,
    begin_session,
    connect_session,
    headers,
    message,
    session,
)

from mcp import types
from nodes import Node, run_server
from suites import needs_package

every_transport = pytest.mark.parametrize("transport", TRANSPORTS)


@pytest.fixture(scope="module")
def node(shared_node: Node) -> Node:
    return shared_node


@pytest.fixture
def http(node: Node) -> Iterator[httpx2.Client]:
    """A client that speaks plain HTTP, with the key of everything."""
    with httpx2.Client(headers=headers(node.key), timeout=60) as client:
        yield client


def key(node: Node, **fields: Any) -> dict[str, Any]:
    """A new API key with its secret."""
    made = httpx2.post(f"{node.url}/v1/keys", json=fields, headers=headers(node.key), timeout=60)
    assert made.is_success, made.text
    found: dict[str, Any] = made.json()
    return found


def revoke(node: Node, found: dict[str, Any]) -> None:
    httpx2.delete(f"{node.url}/v1/keys/{found['id']}", headers=headers(node.key), timeout=60).raise_for_status()


CALLS: dict[str, dict[str, Any]] = {
    "cortex_recall": {},
    "cortex_search": {"query": "invoices"},
    "cortex_revise": {"content": "Invoices are sent on the 4th"},
    "cortex_show": {},
    "cortex_vote": {"vote": 1},
    "cortex_retract": {},
}


@every_transport
def test_client_can_use_every_server_feature(node: Node, transport: str) -> None:
    async def run() -> None:
        async with session(node, transport) as client:
            listed = {tool.name for tool in (await client.list_tools()).tools}
            assert {"cortex_store", *CALLS} == listed
            stored = await client.call_tool("cortex_store", {"content": f"Invoices are sent by {transport}"})
            assert stored.structured_content is not None
            number = stored.structured_content["id"]
            for name, arguments in CALLS.items():
                of_fact = {} if name in {"cortex_recall", "cortex_search"} else {"id": number}
                result = await client.call_tool(name, arguments | of_fact)
                assert not result.is_error, result.content
            fact = (await client.read_resource(f"cortex://facts/{number}")).contents[0]
            assert isinstance(fact, types.TextResourceContents)
            assert "sent on the 4th" in fact.text
            assert (await client.get_prompt("recall_briefing", {})).messages

    asyncio.run(run())


@every_transport
def test_progress_reaches_the_requesting_client(node: Node, transport: str) -> None:
    told: list[float] = []

    async def progress(done: float, _total: float | None, _label: str | None) -> None:
        told.append(done)

    async def run() -> None:
        async with session(node, transport, query="?tools=all") as client:
            await client.call_tool("cortex_store", {"content": f"Something to verify by {transport}"})
            result = await client.call_tool("cortex_verify", {}, progress_callback=progress)
            assert not result.is_error, result.content

    asyncio.run(run())
    assert told


@pytest.mark.filterwarnings("ignore:resources/:DeprecationWarning")
@pytest.mark.filterwarnings("ignore:resources/:mcp.shared.exceptions.MCPDeprecationWarning")
@every_transport
def test_subscribers_are_notified_of_changes(node: Node, transport: str) -> None:
    async def run() -> None:
        told: asyncio.Queue[str] = asyncio.Queue()

        async def record_update(heard: object) -> None:
            if isinstance(heard, types.ResourceUpdatedNotification):
                told.put_nowait(str(heard.params.uri))

        async with session(node, transport, options={"message_handler": record_update}) as client:
            project = f"watched/{transport}"
            stored = await client.call_tool("cortex_store", {"content": "As it was", "project": project})
            assert stored.structured_content is not None
            fact = f"cortex://facts/{stored.structured_content['id']}"
            uris = {fact, f"cortex://projects/watched%2F{transport}", "cortex://ledger/checkpoint"}
            for uri in uris:
                await client.subscribe_resource(uri)
            await client.call_tool("cortex_revise", {"id": stored.structured_content["id"], "content": "As it is"})
            async with asyncio.timeout(60):
                assert uris == {await told.get() for _ in uris}
            await client.unsubscribe_resource(fact)
            await client.call_tool("cortex_revise", {"id": stored.structured_content["id"], "content": "As it may be"})
            async with asyncio.timeout(60):
                assert uris - {fact} == {await told.get(), await told.get()}

    asyncio.run(run())


@every_transport
def test_client_without_a_valid_key_is_refused(node: Node, transport: str) -> None:
    async def enter() -> None:
        async with session(node, transport, "ctx_nobody"):
            pass

    told = refusal(enter())

    assert any(word in told for word in ("401", "403", "unauthenticated"))


@pytest.mark.parametrize("path", ["/v1/facts", "/health", "/metrics", "/docs", "/openapi.json", "/login", "/sse"])
def test_websockets_are_accepted_only_for_mcp(node: Node, path: str) -> None:
    async def enter() -> None:
        async with websockets.connect(node.url.replace("http", "ws", 1) + path):
            pass

    with pytest.raises(websockets.InvalidStatus) as refused:
        asyncio.run(enter())

    assert refused.value.response.status_code == 403


def refusal(trying: Coroutine[Any, Any, None]) -> str:
    """How something failed, in the words of every error that was part of it."""
    try:
        asyncio.run(trying)
    except (Exception, BaseExceptionGroup) as error:  # noqa: BLE001 - each transport fails in its own way
        return _describe_error(error)
    raise AssertionError("it went well")


def _describe_error(error: BaseException) -> str:
    parts = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return " ".join([repr(error), str(error), *map(_describe_error, parts)])


@every_transport
def test_tools_that_a_key_may_not_call_are_not_listed(node: Node, transport: str) -> None:
    reader = key(node, name=f"reader-{transport}", scopes=["read"])

    async def run() -> None:
        async with session(node, transport, reader["secret"]) as client:
            listed = {tool.name for tool in (await client.list_tools()).tools}
            assert "cortex_search" in listed
            assert not {"cortex_store", "cortex_retract", "cortex_vote"} & listed
            with pytest.raises(Exception, match="Unknown tool"):
                await client.call_tool("cortex_store", {"content": "Not allowed"})

    asyncio.run(run())


@every_transport
def test_revoked_key_closes_an_open_connection(node: Node, transport: str) -> None:
    found = key(node, name=f"leaving-{transport}", scopes=["write"])

    async def run() -> None:
        async with session(node, transport, found["secret"]) as client:
            await client.call_tool("cortex_search", {"query": "x"})
            await asyncio.to_thread(revoke, node, found)
            async with asyncio.timeout(30):
                await client.call_tool("cortex_search", {"query": "x"})

    assert "TimeoutError" not in refusal(run())


@every_transport
def test_new_agent_key_reserves_its_name_even_on_open_connections(node: Node, transport: str) -> None:
    anybody = key(node, name=f"anybody-{transport}", scopes=["write"])
    name = f"carol-{transport}"

    async def run() -> None:
        async with session(node, transport, anybody["secret"], cortex_agent=name) as client:
            before = await client.call_tool("cortex_store", {"content": f"Said as {name} while the name was free"})
            await asyncio.to_thread(key, node, name=name, scopes=["write"], agent=name)

            after = await client.call_tool("cortex_store", {"content": f"Said as {name} by somebody else"})

            assert before.is_error is False
            assert after.is_error is True
            assert "that name is bound to another API key" in str(after.content)

    asyncio.run(run())


def test_a_stream_that_only_listens_ends_when_its_key_is_revoked(node: Node) -> None:
    found = key(node, name="listening", scopes=["read"])
    with httpx2.Client(headers=headers(found["secret"]), timeout=30) as listener:
        name = begin_session(listener, node.url)
        with listener.stream("GET", f"{node.url}/mcp", headers=ACCEPT_HEADER | {"mcp-session-id": name}) as stream:
            assert stream.status_code == 200

            revoke(node, found)

            assert "".join(stream.iter_text()) == ""


def test_a_session_belongs_to_the_key_that_began_it(node: Node, http: httpx2.Client) -> None:
    other = key(node, name="other", scopes=["read"])
    name = begin_session(http, node.url)
    asked = message("tools/list", 1)

    own = http.post(f"{node.url}/mcp", json=asked, headers=ACCEPT_HEADER | {"mcp-session-id": name})
    foreign = http.post(
        f"{node.url}/mcp", json=asked, headers=ACCEPT_HEADER | {"mcp-session-id": name} | headers(other["secret"])
    )

    assert own.status_code == 200
    assert foreign.status_code == 404


@pytest.mark.parametrize("path", ["mcp", "sse", "messages?session_id=x"])
def test_request_without_a_key_gets_a_hint(node: Node, path: str) -> None:
    answer = httpx2.request("GET" if path == "sse" else "POST", f"{node.url}/{path}", timeout=60)

    assert answer.status_code == 401
    assert answer.headers["www-authenticate"] == 'Bearer realm="cortex"'
    assert "cortex key create" in answer.json()["error"]["message"]


def test_a_session_that_is_deleted_is_gone(node: Node, http: httpx2.Client) -> None:
    name = begin_session(http, node.url)

    assert http.delete(f"{node.url}/mcp", headers={"mcp-session-id": name}).status_code == 200

    again = http.post(f"{node.url}/mcp", json=message("ping", 1), headers=ACCEPT_HEADER | {"mcp-session-id": name})
    assert again.status_code == 404


def test_the_configurations_in_the_documents_connect(node: Node) -> None:
    text = (Path(__file__).parents[2] / "docs" / "guides" / "clients.md").read_text()
    found = [json.loads(block)["mcpServers"]["cortex"] for block in re.findall(r"```json\n(.*?)```", text, re.DOTALL)]

    async def run(client: dict[str, Any]) -> set[str]:
        address = client["url"].replace("http://127.0.0.1:8484", node.url)
        given = client["headers"] | {"Authorization": f"Bearer {node.key}"}
        async with connect_session(client["type"], address, given) as opened:
            return {tool.name for tool in (await opened.list_tools()).tools}

    tools = {client["type"]: asyncio.run(run(client)) for client in found if "url" in client}
    assert set(tools) == {"http", "sse"}
    assert "cortex_votes" in tools["sse"] - tools["http"]


@pytest.mark.parametrize(
    ("named", "status"),
    [
        ({"host": "evil.example"}, 421),
        ({"origin": "http://evil.example"}, 403),
        ({"host": "localhost"}, 200),
        ({"host": "127.0.0.1:1234", "origin": "http://127.0.0.1:1234"}, 200),
    ],
)
def test_dns_rebinding_and_foreign_origins_are_refused(
    node: Node, http: httpx2.Client, named: dict[str, str], status: int
) -> None:
    answer = http.post(f"{node.url}/mcp", json=message("initialize", 0, INITIALIZE), headers=ACCEPT_HEADER | named)

    assert status == answer.status_code


def test_project_comes_from_the_header_or_the_server_default(node: Node) -> None:
    async def store_fact(secret: str, **more: str) -> str:
        async with session(node, "http", secret, **more) as client:
            result = await client.call_tool("cortex_store", {"content": "A fact of some project"})
            assert result.structured_content is not None, result.content
            return str(result.structured_content["project"])

    assert asyncio.run(store_fact(node.key, cortex_project="acme/shop%20%C3%A9")) == "acme/shop é"
    assert asyncio.run(store_fact(node.key)) == "here"


@every_transport
def test_project_comes_from_the_url(node: Node, transport: str) -> None:
    async def store(**more: str) -> str:
        async with session(node, transport, query="?project=acme/caf%C3%A9", **more) as client:
            result = await client.call_tool("cortex_store", {"content": "A fact of some project"})
            assert result.structured_content is not None, result.content
            return str(result.structured_content["project"])

    assert asyncio.run(store()) == "acme/café"
    assert asyncio.run(store(cortex_project="acme/header")) == "acme/header"


def test_client_without_a_project_is_told_the_permitted_projects_with_hits(node: Node, http: httpx2.Client) -> None:
    facts = {"zoo/birds": "Pelicans eat at noon", "zoo/cats": "Lions sleep late", "vault": "Pelicans guard the gold"}
    for project, content in facts.items():
        fact = {"content": content, "project": project, "tags": ["animals"]}
        http.post(f"{node.url}/v1/facts", json=fact).raise_for_status()
    limited = key(node, name="keeper", scopes=["read"], projects=["zoo/*"])["secret"]

    async def ask(secret: str, tool: str, url_query: str = "", query: str = "pelicans") -> str:
        async with session(node, "http", secret, query=url_query) as client:
            return (await client.call_tool(tool, {"query": query, "tags": ["animals"]})).model_dump_json()

    for tool in ("cortex_search", "cortex_recall"):
        assert re.search(r"Projects with hits: [^.]*vault", asyncio.run(ask(node.key, tool)))
        assert "Projects with hits: zoo/birds. " in asyncio.run(ask(limited, tool))
        assert "Projects with" not in asyncio.run(ask(limited, tool, "?project=zoo/cats"))
        assert "gold" not in asyncio.run(ask(limited, tool, "?project=vault"))
    assert "Projects with facts: zoo/cats, zoo/birds. " in asyncio.run(ask(limited, "cortex_recall", query=""))


def test_roots_of_a_client_on_this_machine_name_its_project(node: Node, tmp_path: Path) -> None:
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").write_text("ref: refs/heads/main\n")
    (tmp_path / ".git" / "config").write_text('[remote "origin"]\n\turl = https://example.org/acme/rooted.git\n')

    async def roots(_context: object) -> types.ListRootsResult:
        return types.ListRootsResult(roots=[types.Root(uri=tmp_path.as_uri())])

    async def run(transport: str, **more: str) -> str:
        async with session(node, transport, options={"list_roots_callback": roots}, **more) as client:
            result = await client.call_tool("cortex_store", {"content": f"Stored by {transport}"})
            assert result.structured_content is not None, result.content
            return str(result.structured_content["project"])

    assert [asyncio.run(run(transport)) for transport in TRANSPORTS] == ["acme/rooted"] * 3
    # A proxy on this machine passes on those of others, whose folders are not to be looked for here.
    assert asyncio.run(run("http", x_forwarded_for="203.0.113.5")) == "here"


NEWEST = "2026-07-28"
ABOUT = {
    "io.modelcontextprotocol/protocolVersion": NEWEST,
    "io.modelcontextprotocol/clientInfo": {"name": "stateless", "version": "1"},
    "io.modelcontextprotocol/clientCapabilities": {},
}


def test_changes_are_notified_without_a_session(node: Node, http: httpx2.Client) -> None:
    stored = http.post(f"{node.url}/v1/facts", json={"content": "Seen from afar"}).json()
    uri = f"cortex://facts/{stored['id']}"
    asked = {"notifications": {"resourceSubscriptions": [uri]}, "_meta": ABOUT}
    named = ACCEPT_HEADER | {"mcp-protocol-version": NEWEST, "mcp-method": "subscriptions/listen"}

    with http.stream(
        "POST", f"{node.url}/mcp", json=message("subscriptions/listen", 1, asked), headers=named
    ) as stream:
        heard = (json.loads(line[6:]) for line in stream.iter_lines() if line.startswith("data: "))
        assert next(heard)["method"] == "notifications/subscriptions/acknowledged"
        http.delete(f"{node.url}/v1/facts/{stored['id']}").raise_for_status()
        changed = next(heard)

    assert changed["method"] == "notifications/resources/updated"
    assert changed["params"]["uri"] == uri


def test_request_without_a_session_is_stateless(node: Node, http: httpx2.Client) -> None:
    called = {"name": "cortex_search", "arguments": {"query": "invoices"}, "_meta": ABOUT}
    named = {"mcp-protocol-version": NEWEST, "mcp-method": "tools/call", "mcp-name": "cortex_search"}

    answer = http.post(f"{node.url}/mcp", json=message("tools/call", 1, called), headers=ACCEPT_HEADER | named)

    assert answer.json()["result"]["structuredContent"]["mode"]
    assert "mcp-session-id" not in answer.headers


def test_agent_bound_key_cannot_act_as_another_agent(node: Node, http: httpx2.Client) -> None:
    secret = key(node, name="dora", scopes=["write"], agent="dora")["secret"]
    called = {"name": "cortex_search", "arguments": {"query": "invoices"}, "_meta": ABOUT}
    named = {"mcp-protocol-version": NEWEST, "mcp-method": "tools/call", "mcp-name": "cortex_search"}

    answer = http.post(
        f"{node.url}/mcp",
        json=message("tools/call", 1, called),
        headers=ACCEPT_HEADER | named | headers(secret, cortex_agent="eve"),
    )

    assert "cannot act as 'eve': this API key is bound to the agent 'dora'" in answer.text


JUNK = [b"hello", b"", b"{", b"\xff\xfe", b"[]", b'{"jsonrpc":"2.0"}', b'{"jsonrpc":"2.0","id":{},"method":"ping"}']


@pytest.mark.parametrize("junk", JUNK)
def test_junk_is_refused_and_the_session_survives(node: Node, http: httpx2.Client, junk: bytes) -> None:
    named = ACCEPT_HEADER | {"mcp-session-id": begin_session(http, node.url), "content-type": "application/json"}

    refused = http.post(f"{node.url}/mcp", content=junk, headers=named)

    assert refused.status_code == 400
    assert refused.json()["error"]["message"]
    assert http.post(f"{node.url}/mcp", json=message("ping", 1), headers=named).json()["result"] == {}


def test_junk_on_a_websocket_is_reported_and_the_connection_survives(node: Node) -> None:
    async def run() -> list[dict[str, Any]]:
        url = f"{node.url.replace('http', 'ws', 1)}/mcp"
        async with websockets.connect(url, additional_headers=headers(node.key)) as socket:
            answers = []
            for data in ("hello", b"\xff", json.dumps(message("initialize", 1, INITIALIZE))):
                await socket.send(data)
                answers.append(json.loads(await socket.recv()))
            return answers

    first, second, third = asyncio.run(run())
    assert -32700 == first["error"]["code"] == second["error"]["code"]
    assert third["result"]["serverInfo"]["name"] == "cortex"


def test_killed_client_leaks_no_connection(node: Node) -> None:
    code = (
        "import asyncio, sys, websockets\n"
        "async def run():\n"
        "    async with websockets.connect(sys.argv[1], additional_headers={'authorization': sys.argv[2]}) as s:\n"
        "        print('in', flush=True); await asyncio.sleep(600)\n"
        "asyncio.run(run())\n"
    )
    url = f"{node.url.replace('http', 'ws', 1)}/mcp"

    def connections() -> int:
        text = httpx2.get(f"{node.url}/metrics", headers=headers(node.key), timeout=60).text
        return next(
            int(float(line.split()[-1])) for line in text.splitlines() if line.startswith("cortex_mcp_conversations ")
        )

    before = connections()
    with subprocess.Popen(
        [sys.executable, "-c", code, url, f"Bearer {node.key}"], stdout=subprocess.PIPE, text=True
    ) as client:
        assert client.stdout is not None
        assert client.stdout.readline() == "in\n"
        during = connections()
        client.kill()
        client.wait()
    while connections() != before:
        pass

    assert before + 1 == during


def over_http2(url: str, path: str) -> int:
    """The first byte of the headers that answer a GET over HTTP/2; 0x88 stands for the status 200."""
    place = url.removeprefix("http://")
    host, port = place.split(":")
    asked = b"\x82\x86" + b"\x04" + bytes([len(path)]) + path.encode() + b"\x01" + bytes([len(place)]) + place.encode()
    settings = b"\0\0\0\x04\0\0\0\0\0"
    get = len(asked).to_bytes(3, "big") + b"\x01\x05\0\0\0\x01"
    with socket.create_connection((host, int(port)), timeout=60) as connection, connection.makefile("rb") as incoming:
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + settings + get + asked)
        while True:
            head = incoming.read(9)
            frame = incoming.read(int.from_bytes(head[:3], "big"))
            if head[3] == 1:
                return frame[0]


@needs_package("granian")
def test_every_transport_works_with_http2_enabled(tmp_path: Path) -> None:
    async def run(node: Node) -> None:
        for transport in TRANSPORTS:
            async with session(node, transport) as client:
                assert not (await client.call_tool("cortex_search", {"query": "x"})).is_error

    with run_server(tmp_path, "--http2") as node:
        assert over_http2(node.url, "/health") == 0x88
        asyncio.run(run(node))
