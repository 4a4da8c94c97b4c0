"""`cortex serve --workers`: the server behaves as one, whichever worker answers and even if workers die."""

import asyncio
import itertools
import os
import random
import re
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import apsw
import httpx2
import pytest
from mcp.client.streamable_http import streamable_http_client
from mcp.shared.exceptions import MCPError
from mcp.types import Implementation, ListRootsResult, Root
from test_system_node import make_certificate, read_verified_facts, start_node
from tests.browsers import BROWSER_MARKS, CHROMIUM
from websockets.sync.client import connect

import cortex
import embedding_server
import forked
from cortex.server import node_file
from cortex.server.dashboard.sessions import LOGINS_FAILED_MAX
from mcp import Client, ClientSession
from nodes import Node, run_server
from sampling import examples

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="finds the workers in /proc")

NO_KEEP_ALIVE = httpx2.Limits(max_keepalive_connections=0)
KEEP_ALIVE = httpx2.Limits(keepalive_expiry=None)
TWO_WORKERS = {"CORTEX_SERVE_WORKERS": "2"}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("workers"), "--workers", "4") as running:
        yield running


def wait_for(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return result


def list_workers(supervisor: int) -> list[int]:
    workers = []
    for child in Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split():
        with suppress(OSError):
            if b"spawn_main" in Path(f"/proc/{child}/cmdline").read_bytes():
                workers.append(int(child))
    return workers


def is_running(pid: int) -> bool:
    with suppress(OSError):
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    return False


def find_worker(supervisor: int, client_port: int) -> int:
    """Return the worker that has accepted the connection from this port."""
    return int(wait_for(lambda: scan_for_worker(supervisor, client_port)))


def scan_for_worker(supervisor: int, client_port: int) -> int | None:
    """The system's list can omit a socket while other processes open and close theirs."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    names = {f"socket:[{row[9]}]" for row in rows if row[2].endswith(f":{client_port:04X}")}
    for worker in list_workers(supervisor):
        for handle in Path(f"/proc/{worker}/fd").iterdir():
            with suppress(OSError):
                if str(handle.readlink()) in names:
                    return worker
    return None


def open_client(url: str, key: str | None = None, **options: Any) -> httpx2.Client:
    headers = {"origin": url} if key is None else {"authorization": f"Bearer {key}"}
    return httpx2.Client(base_url=url, headers=headers, timeout=60, **options)


def get_client_port(answer: httpx2.Response) -> int:
    return int(answer.extensions["network_stream"].get_extra_info("client_addr")[1])


@contextmanager
def reach_each_worker(supervisor: int, url: str, key: str | None = None) -> Iterator[list[httpx2.Client]]:
    """Yield one client for each worker, with a persistent connection to it."""
    clients: dict[int, httpx2.Client] = {}
    with ExitStack() as stack:

        def connect_again() -> bool:
            client = stack.enter_context(open_client(url, key, limits=KEEP_ALIVE))
            clients[find_worker(supervisor, get_client_port(client.get("/health/live")))] = client
            return clients.keys() == set(list_workers(supervisor))

        wait_for(connect_again)
        yield list(clients.values())


@pytest.fixture
def clients(node: Node) -> Iterator[list[httpx2.Client]]:
    with reach_each_worker(node.process, node.url, node.key) as each:
        assert len(each) == 4
        yield each


@pytest.fixture
def browsers(node: Node) -> Iterator[list[httpx2.Client]]:
    """Clients for each worker that share their cookies and are signed in."""
    with reach_each_worker(node.process, node.url) as each:
        assert each[0].post("/login", data={"key": node.key}).status_code == 303
        for browser in each[1:]:
            browser.cookies = each[0].cookies
        yield each


def is_listening(address: httpx2.URL) -> bool:
    with suppress(ConnectionError), socket.create_connection((address.host, address.port), 60):
        return True
    return False


def customize_python(folder: Path, source: str) -> dict[str, str]:
    """Return the variables with which every Python process runs `source` first."""
    folder.mkdir()
    (folder / "sitecustomize.py").write_text(source)
    return {"PYTHONPATH": str(folder)}


def read_metric(client: httpx2.Client, pattern: str) -> float:
    return sum(map(float, re.findall(rf"^{pattern}\S* (\S+)$", client.get("/metrics").text, re.MULTILINE)))


def replace_workers(supervisor: int) -> None:
    old = list_workers(supervisor)
    for worker in old:
        os.kill(worker, signal.SIGKILL)
    wait_for(lambda: len(set(list_workers(supervisor)) - set(old)) == len(old))


def test_burst_of_connections_reaches_every_worker(node: Node) -> None:
    address = httpx2.URL(node.url)

    def is_burst_spread() -> bool:
        with ExitStack() as stack:
            burst = [stack.enter_context(socket.create_connection((address.host, address.port), 60)) for _ in range(24)]
            for connection in burst:
                connection.sendall(b"GET /health/live HTTP/1.1\r\nhost: localhost\r\n\r\n")
                assert connection.recv(1000).startswith(b"HTTP/1.1 200")
            counts = Counter(find_worker(node.process, connection.getsockname()[1]) for connection in burst)
        return len(counts) == 4 and max(counts.values()) <= 9

    # On a busy machine, a worker that is slow to respond is left out of a burst.
    wait_for(is_burst_spread)


def test_rate_limit_is_shared(node: Node, clients: list[httpx2.Client]) -> None:
    key = clients[0].post("/v1/keys", json={"name": "limited", "scopes": ["read"], "per_minute": 2}).json()["secret"]
    headers = {"authorization": f"Bearer {key}"}

    started = time.monotonic()
    statuses = [client.get("/v1/projects", headers=headers).status_code for client in clients * 2]
    refilled = int((time.monotonic() - started) / 30)

    assert statuses[:2] == [200, 200]
    assert statuses.count(429) >= 6 - refilled


def test_owners_secret_works_on_every_worker(node: Node, clients: list[httpx2.Client]) -> None:
    address = node_file.find_node(node.db)
    assert address is not None
    headers = {"authorization": f"Bearer {address.secret}"}

    assert [client.get("/v1/projects", headers=headers).status_code for client in clients] == [200] * 4
    for worker in list_workers(node.process):
        for name in ("cmdline", "environ"):
            assert address.secret.encode() not in Path(f"/proc/{worker}/{name}").read_bytes()


def test_metrics_add_up_the_workers(clients: list[httpx2.Client]) -> None:
    counter = r'cortex_operations_total\{face="rest",operation="agent.list"'
    for client in clients:
        assert client.get("/v1/agents").status_code == 200

    # A scrape does not wait for a worker that is slow to respond.
    wait_for(lambda: [read_metric(client, counter) for client in clients] == [4] * 4)
    assert read_metric(clients[0], r"cortex_connections_limit\b") == 1_000
    wait_for(lambda: read_metric(clients[0], r"cortex_connections\b") >= 4)
    assert read_metric(clients[0], "cortex_build_info") == 1


def test_forgotten_fact_leaves_every_workers_results(clients: list[httpx2.Client]) -> None:
    fact = clients[0].post("/v1/facts", json={"content": "The vault opens with a quokka."}).json()["id"]

    def search_each() -> list[bool]:
        return ["vault opens" in client.post("/v1/search", json={"query": "quokka"}).text for client in clients]

    for _ in range(3):
        assert search_each() == [True] * 4
    assert clients[1].post(f"/v1/facts/{fact}/forget", json={}).is_success

    assert search_each() == [False] * 4


def test_invalidating_the_cache_reaches_every_worker(clients: list[httpx2.Client]) -> None:
    def count_cached() -> list[int]:
        return [client.get("/v1/edge/health").json()["answers"] for client in clients]

    def fill_caches() -> bool:
        for client in clients:
            client.post("/v1/search", json={"query": "anything"})
        return all(count_cached())

    wait_for(fill_caches)

    assert clients[0].post("/v1/edge/cache/invalidate", json={}).is_success

    wait_for(lambda: not any(count_cached()))


@pytest.mark.parametrize(
    ("path", "body", "statuses"),
    [
        ("/v1/facts", {"content": "Stored once"}, [201] * 4),
        # A secret is never saved, so its retries are refused.
        ("/v1/keys", {"name": "once", "scopes": ["read"]}, [201, 409, 409, 409]),
    ],
)
def test_concurrent_retries_run_once(
    clients: list[httpx2.Client], path: str, body: dict[str, Any], statuses: list[int]
) -> None:
    with ThreadPoolExecutor(4) as pool:
        answers = list(pool.map(lambda client: client.post(path, json=body, headers={"idempotency-key": "a"}), clients))

    assert sorted(answer.status_code for answer in answers) == statuses
    assert len({answer.text for answer in answers if answer.is_success}) == 1


def test_sign_in_and_sign_out_hold_on_every_worker(browsers: list[httpx2.Client]) -> None:
    assert [browser.get("/server").status_code for browser in browsers] == [200] * 4

    browsers[1].post("/logout", data={"form": "logout"})

    assert [browser.get("/server").status_code for browser in browsers] == [303] * 4


def test_notice_is_shown_once_by_another_worker(clients: list[httpx2.Client], browsers: list[httpx2.Client]) -> None:
    fact = clients[0].post("/v1/facts", json={"content": "Worth a pin"}).json()

    done = browsers[0].post(f"/facts/{fact['id']}", data={"action": "pin", "revision": str(fact["revision"])})

    assert "Pinned the fact" in browsers[1].get(done.headers["location"]).text
    assert "Pinned the fact" not in browsers[2].get(done.headers["location"]).text


def test_verification_is_shown_by_another_worker(browsers: list[httpx2.Client]) -> None:
    assert browsers[0].post("/ledger/verify", data={"form": "verify"}).status_code == 303

    wait_for(lambda: "Verifying" not in browsers[1].get("/ledger").text)

    assert "match the ledger" in browsers[2].get("/ledger").text


@BROWSER_MARKS[0]
def test_browser_stays_signed_in(node: Node) -> None:
    with pytest.importorskip("playwright.sync_api").sync_playwright() as started:
        browser = started.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        page = browser.new_page(extra_http_headers={"connection": "close"})
        page.goto(f"{node.url}/facts")
        page.get_by_label("API key").fill(node.key)
        page.keyboard.press("Enter")
        page.wait_for_url(f"{node.url}/facts")
        answers = [page.goto(f"{node.url}/server") for _ in range(8)]
        visits = [(answer.url, answer.header_value("connection")) for answer in answers]
        browser.close()

    assert visits == [(f"{node.url}/server", "close")] * 8


@asynccontextmanager
async def open_mcp(node: Node, query: str = "", **options: Any) -> AsyncIterator[ClientSession]:
    """Open a session that begins with a handshake, and that uses a new connection for each request."""
    headers = {"authorization": f"Bearer {node.key}"}
    async with (
        httpx2.AsyncClient(headers=headers, timeout=60, limits=NO_KEEP_ALIVE) as http,
        streamable_http_client(f"{node.url}/mcp{query}", http_client=http) as streams,
        ClientSession(streams[0], streams[1], **options) as session,
    ):
        await session.initialize()
        yield session


def offer_root(folder: Path) -> Any:
    async def list_roots(_context: object) -> ListRootsResult:
        return ListRootsResult(roots=[Root(uri=folder.as_uri())])

    return list_roots


def test_mcp_client_stores_and_searches(node: Node) -> None:
    async def run() -> list[Any]:
        async with open_mcp(node) as session:
            assert "cortex_store" in {tool.name for tool in (await session.list_tools()).tools}
            await session.call_tool("cortex_store", {"content": "Wombats review the releases."})
            return [await session.call_tool("cortex_search", {"query": "wombats"}) for _ in range(12)]

    results = asyncio.run(run())

    assert [len(result.structured_content["hits"]) for result in results] == [1] * 12


def test_mcp_session_id_works_on_every_worker(node: Node, clients: list[httpx2.Client]) -> None:
    client = {"name": "claude-code", "version": "1"}
    params = {"protocolVersion": "2025-03-26", "capabilities": {}, "clientInfo": client}
    begun = clients[0].post("/mcp", json={"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": params})
    headers = {"mcp-session-id": begun.headers["mcp-session-id"]}
    search = {"name": "cortex_search", "arguments": {"query": "anything"}}
    call = {"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": search}

    for other in clients:
        (answer,) = other.post("/mcp", json=[call], headers=headers).json()  # only this version has batches
        assert answer["result"].keys() == {"content", "isError"}  # this client gets no structured content
    assert clients[1].post("/mcp", json=call, headers={"mcp-session-id": "of-an-earlier-server"}).status_code == 404
    assert clients[1].get("/mcp", headers=headers).status_code == 405


def test_mcp_call_that_needs_roots_must_name_its_project(node: Node, tmp_path: Path) -> None:
    async def run() -> None:
        async with open_mcp(node, "?tools=all", list_roots_callback=offer_root(tmp_path)) as session:
            for tool, arguments in (
                ("cortex_store", {"content": "Misplaced"}),
                ("cortex_store_batch", {"facts": [{"content": "Misplaced", "project": "a"}, {"content": "Misplaced"}]}),
                ("cortex_search", {"query": "misplaced"}),
            ):
                assert "pass `project`" in str(await session.call_tool(tool, arguments))
            assert "pass `workspace`" in str(await session.call_tool("cortex_code_search", {"query": "misplaced"}))
            stored = await session.call_tool("cortex_store", {"content": "Placed", "project": "named"})
            shown = await session.call_tool("cortex_show", {"id": stored.structured_content["id"]})
            assert shown.structured_content["project"] == "named"
            everywhere = await session.call_tool("cortex_search", {"query": "misplaced", "all_projects": True})
            assert everywhere.structured_content["hits"] == []
        async with open_mcp(node, "?project=by-url", list_roots_callback=offer_root(tmp_path)) as session:
            stored = await session.call_tool("cortex_store", {"content": "Placed"})
            assert stored.structured_content["project"] == "by-url"

    asyncio.run(run())


def test_named_project_decides_the_anchors(node: Node, tmp_path: Path) -> None:
    for project in ("here", "mine"):  # the first is the server's default
        folder = tmp_path / project
        folder.mkdir()
        (folder / f"{project}_pay.py").write_text("def charge():\n    return 1\n")
        subprocess.run(["git", "init", "-q"], cwd=folder, check=True)
        variables = {"HOME": str(node.db.parent.parent), "CORTEX_PROJECT": project, "CORTEX_RESIDENT": "off"}
        environment = {"PATH": os.environ["PATH"], "CORTEX_EMBEDDER_KIND": "none", **variables}
        forked.run([sys.executable, "-m", "cortex", "code", "index"], cwd=folder, env=environment, check=True)

    async def run() -> None:
        async with open_mcp(node, "?tools=all", list_roots_callback=offer_root(tmp_path / "mine")) as session:
            fact = {"content": "Charges round down.", "project": "mine", "at": ["charge"]}
            stored = await session.call_tool("cortex_store", fact)
            assert "mine_pay.py" in str(stored)
            assert "here_pay.py" not in str(stored)
            fact_id = stored.structured_content["id"]
            for tool, arguments in (
                ("cortex_revise", {"id": fact_id, "content": "Never retry `charge()`."}),
                ("cortex_revise", {"id": fact_id, "at": ["charge"]}),
                ("cortex_store_batch", {"facts": [fact, {**fact, "project": "other"}]}),
                ("cortex_status", {}),
            ):
                assert "cannot ask this client for its roots" in str(await session.call_tool(tool, arguments))

    asyncio.run(run())


def test_newest_mcp_version_still_uses_roots(node: Node, tmp_path: Path) -> None:
    (tmp_path / "rooted" / ".git").mkdir(parents=True)

    async def run() -> Any:
        async with httpx2.AsyncClient(headers={"authorization": f"Bearer {node.key}"}, limits=NO_KEEP_ALIVE) as http:
            http.timeout = httpx2.Timeout(60)
            transport = streamable_http_client(f"{node.url}/mcp", http_client=http)
            async with Client(transport, list_roots_callback=offer_root(tmp_path / "rooted")) as client:
                return await client.call_tool("cortex_store", {"content": "Placed by its root"})

    assert "rooted" in asyncio.run(run()).structured_content["project"]


@pytest.mark.filterwarnings("ignore:.*subscribe")
def test_mcp_subscription_is_refused(node: Node) -> None:
    async def run() -> None:
        async with open_mcp(node, client_info=Implementation(name="watcher", version="1")) as session:
            assert not session.server_capabilities.resources.subscribe
            with pytest.raises(MCPError, match="several workers"):
                await session.subscribe_resource("cortex://projects/here")

    asyncio.run(run())


def test_sse_is_refused_and_websocket_works(node: Node, clients: list[httpx2.Client]) -> None:
    for answer in (clients[0].get("/sse"), clients[0].post("/messages?session_id=1", json={})):
        assert answer.status_code == 400
        assert "needs a single worker" in answer.text
    url = f"{node.url.replace('http', 'ws')}/mcp"
    with connect(url, additional_headers={"authorization": f"Bearer {node.key}"}, proxy=None) as connection:
        connection.send('{"jsonrpc": "2.0", "id": 1, "method": "ping"}')
        assert '"result"' in connection.recv(60)


def test_shared_state_outlives_the_workers(tmp_path: Path) -> None:
    with start_node(tmp_path, **TWO_WORKERS) as (process, url, secret), ExitStack() as stack:
        admin = stack.enter_context(open_client(url, secret, limits=NO_KEEP_ALIVE))
        key = admin.post("/v1/keys", json={"name": "limited", "scopes": ["read"], "per_minute": 1}).json()["secret"]
        limited = stack.enter_context(open_client(url, key, limits=NO_KEEP_ALIVE))
        browser = stack.enter_context(open_client(url, limits=NO_KEEP_ALIVE))
        browser.post("/login", data={"key": secret})
        with reach_each_worker(process.pid, url) as strangers:
            limits_expire_at = time.monotonic() + 60
            for stranger in itertools.islice(itertools.cycle(strangers), LOGINS_FAILED_MAX):
                assert stranger.post("/login", data={"key": "ctx_wrong"}).status_code == 401
        assert limited.get("/v1/projects").status_code == 200
        requests = read_metric(admin, "cortex_requests_total")
        cpu_seconds = read_metric(admin, "process_cpu_seconds_total")

        replace_workers(process.pid)

        refused = [limited.get("/v1/projects"), browser.post("/login", data={"key": "ctx_wrong"})]
        if time.monotonic() < limits_expire_at:
            assert [answer.status_code for answer in refused] == [429, 429]
        assert browser.get("/facts").status_code == 200
        assert read_metric(admin, "cortex_requests_total") >= requests
        assert read_metric(admin, "process_cpu_seconds_total") > cpu_seconds


@pytest.mark.parametrize("kills", [2, pytest.param(20, marks=pytest.mark.soak)])
def test_killed_workers_lose_no_acknowledged_write(tmp_path: Path, kills: int) -> None:
    acknowledged: set[str] = set()
    stop = threading.Event()

    def write(writer: int) -> None:
        with open_client(url, secret, limits=NO_KEEP_ALIVE) as client:
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                content = f"Writer {writer} stored fact {number}"
                with suppress(httpx2.TransportError):
                    answer = client.post("/v1/facts", json={"content": content})
                    assert answer.status_code in {201, 503}, answer.text
                    if answer.is_success:
                        acknowledged.add(content)

    def wait_for_more_writes() -> None:
        wanted = len(acknowledged) + 20
        wait_for(lambda: len(acknowledged) >= wanted)

    workers = str(examples(3, 4))
    with start_node(tmp_path, CORTEX_SERVE_WORKERS=workers) as (process, url, secret), ThreadPoolExecutor(4) as pool:
        writers = [pool.submit(write, writer) for writer in range(4)]
        try:
            for _ in range(kills):
                wait_for_more_writes()
                worker = random.choice(list_workers(process.pid))
                os.kill(worker, signal.SIGKILL)
                wait_for(lambda worker=worker: not is_running(worker))
                time.sleep(3 if kills > 2 else 0)
            wait_for_more_writes()
        finally:
            stop.set()
        for writer in writers:
            writer.result()
        process.terminate()
        assert process.wait(60) == 0

    assert acknowledged <= read_verified_facts(tmp_path)


def test_fact_is_embedded_after_its_worker_dies(tmp_path: Path) -> None:
    with closing(embedding_server.Server()) as embedder:
        embedder.reply = lambda body: embedder.released.wait() and embedding_server.vectors(body)
        variables = {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": embedder.url, "CORTEX_EMBEDDER_MODEL": "m"}
        with (
            start_node(tmp_path, **TWO_WORKERS, **variables) as (process, url, secret),
            open_client(url, secret, limits=NO_KEEP_ALIVE) as client,
        ):
            assert client.post("/v1/facts", json={"content": "Left behind"}).status_code == 201
            wait_for(lambda: embedder.asked)
            replace_workers(process.pid)
            wait_for(lambda: read_metric(client, "cortex_embedding_pending") == 1)

            embedder.released.set()

            wait_for(lambda: "\ncortex_embedding_pending 0" in client.get("/metrics").text)


def test_every_workers_facts_reach_the_hub(tmp_path: Path, node: Node) -> None:
    variables = {"CORTEX_HUB_URL": node.url, "CORTEX_HUB_KEY": node.key}
    with (
        start_node(tmp_path, **TWO_WORKERS, **variables) as (process, url, secret),
        open_client(node.url, node.key) as hub,
    ):
        for name in ("first", "replacement"):
            with reach_each_worker(process.pid, url, secret) as devices:
                for number, device in enumerate(devices):
                    fact = device.post("/v1/facts", json={"content": f"From {name} worker {number}"}).json()["id"]
                    wait_for(lambda fact=fact: hub.get(f"/v1/facts/{fact}").is_success)
            if name == "first":
                replace_workers(process.pid)


def test_scheduled_backups_run_in_one_worker(tmp_path: Path) -> None:
    variables = {
        "CORTEX_BACKUP_EVERY_SECONDS": "60",
        "CORTEX_BACKUP_TARGET": str(tmp_path / "backups"),
        "CORTEX_BACKUP_PASSPHRASE": "correct horse battery staple",
    }
    # Each process leaves a marker file when it starts the backup thread.
    variables |= customize_python(
        tmp_path / "site",
        "import os, pathlib, threading\n"
        "start = threading.Thread.start\n"
        "def record(thread):\n"
        "    if thread.name == 'cortex-backup':\n"
        "        pathlib.Path(__file__).with_name(f'{os.getpid()}.backup').touch()\n"
        "    start(thread)\n"
        "threading.Thread.start = record\n",
    )

    def list_owners() -> set[int]:
        return {int(marker.stem) for marker in (tmp_path / "site").glob("*.backup")}

    with start_node(tmp_path / "home", **TWO_WORKERS, **variables) as (process, *_):
        (owner,) = list_owners()

        os.kill(owner, signal.SIGKILL)

        wait_for(lambda: len(list_owners() & set(list_workers(process.pid)) - {owner}) == 1)


def test_tls_and_the_mcp_port_work(tmp_path: Path) -> None:
    certificate, key = make_certificate(tmp_path / "tls")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    variables = {"CORTEX_SERVE_TLS_CERT": str(certificate), "CORTEX_SERVE_TLS_KEY": str(key)}

    with run_server(tmp_path, "--workers", "2", "--mcp-port", str(port), **variables) as node:
        trusting = ssl.create_default_context(cafile=certificate)
        with open_client(node.url.replace("127.0.0.1", "localhost"), node.key, verify=trusting) as client:
            with pytest.raises(httpx2.HTTPError):
                httpx2.get(node.url.replace("https", "http"))
            assert client.get("/v1/projects").status_code == 200
            assert client.get(f"https://localhost:{port}/health/live").status_code == 200
            assert client.get(f"https://localhost:{port}/v1/projects").status_code == 405


def test_signal_to_every_process_lets_the_running_request_finish(tmp_path: Path) -> None:
    body = b'{"content": "The last word"}'
    head = f"POST /v1/facts HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\nexpect: 100-continue\r\n"
    with start_node(tmp_path, **TWO_WORKERS) as (process, url, secret):
        workers = list_workers(process.pid)
        address = httpx2.URL(url)
        with socket.create_connection((address.host, address.port), timeout=60) as client:
            client.sendall(f"{head}authorization: Bearer {secret}\r\n\r\n".encode())
            assert client.recv(100).startswith(b"HTTP/1.1 100")

            for pid in (process.pid, *workers):  # as Ctrl-C does
                os.kill(pid, signal.SIGINT)
            wait_for(lambda: not is_listening(address))
            client.sendall(body)

            assert client.makefile("rb").read().startswith(b"HTTP/1.1 201")
        assert process.wait(60) == 0
        assert process.stdout.read() == ""  # the URL was printed once
    assert not (tmp_path / "cortex.db.node").exists()


def test_repeated_signals_do_not_interrupt_a_workers_cleanup(tmp_path: Path) -> None:
    with start_node(tmp_path, **TWO_WORKERS) as (process, url, secret):
        with reach_each_worker(process.pid, url, secret) as clients:
            for client in clients * 3:
                client.post("/v1/search", json={"query": "a frequent query"})
        worker = list_workers(process.pid)[0]

        while is_running(worker):
            with suppress(ProcessLookupError):
                os.kill(worker, signal.SIGTERM)
            time.sleep(0.001)

        with closing(apsw.Connection(str(tmp_path / "cortex.db"))) as connection:
            connection.set_busy_timeout(60_000)
            assert "a frequent query" in connection.execute("SELECT request FROM asked_often").get


def test_stuck_workers_are_replaced(tmp_path: Path) -> None:
    # The signal's handler blocks the event loop, while the worker's other threads continue.
    variables = customize_python(
        tmp_path / "site",
        "import signal, sys, time\n"
        "signal.signal(signal.SIGUSR1, lambda *_: time.sleep(600))\n"
        "if 'serve' in sys.orig_argv:\n"
        "    from cortex.server.workers import supervisor\n"
        "    supervisor.HUNG_SECONDS = 5\n",
    )
    with start_node(tmp_path / "home", **TWO_WORKERS, **variables) as (process, url, secret):
        workers = list_workers(process.pid)
        try:
            for worker, number in zip(workers, (signal.SIGSTOP, signal.SIGUSR1), strict=True):
                os.kill(worker, number)

            wait_for(lambda: not any(map(is_running, workers)))
        finally:
            for worker in filter(is_running, workers):
                os.kill(worker, signal.SIGKILL)

        with open_client(url, secret) as client:
            assert client.get("/v1/projects").status_code == 200


def test_worker_that_is_stopped_during_a_write_does_not_block_the_others(tmp_path: Path) -> None:
    # The first worker that commits after the marker was created stops, with its turn and SQLite's lock.
    marker = tmp_path / "stop"
    variables = customize_python(
        tmp_path / "site",
        "import contextlib, os, signal\n"
        "from cortex.db.writer import Writer\n"
        "from cortex.server.workers import supervisor\n"
        "supervisor.HUNG_SECONDS = 600\n"
        "def stop_and_commit(*arguments, commit=Writer._commit):\n"
        "    with contextlib.suppress(FileNotFoundError):\n"
        f"        os.remove({str(marker)!r})\n"
        "        signal.raise_signal(signal.SIGSTOP)\n"
        "    commit(*arguments)\n"
        "Writer._commit = stop_and_commit\n",
    )
    with (
        start_node(tmp_path / "home", **TWO_WORKERS, **variables) as (process, url, secret),
        ThreadPoolExecutor(1) as pool,
        reach_each_worker(process.pid, url, secret) as (first, second),
    ):
        workers = list_workers(process.pid)
        try:
            marker.touch()
            pool.submit(first.post, "/v1/facts", json={"content": "Never acknowledged"})
            wait_for(lambda: not marker.exists())

            assert second.post("/v1/facts", json={"content": "Not held up"}).status_code == 201
        finally:
            for worker in filter(is_running, workers):
                os.kill(worker, signal.SIGCONT)


@pytest.fixture(scope="module")
def node_under_nohup(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with ExitStack() as stack:
        folder = tmp_path_factory.mktemp("nohup")
        handler = signal.signal(signal.SIGHUP, signal.SIG_IGN)
        try:
            running = stack.enter_context(run_server(folder, "--workers", "2", CORTEX_BUSY_TIMEOUT_MS="600000"))
        finally:
            signal.signal(signal.SIGHUP, handler)
        yield running


def test_ignored_hangup_stays_ignored(node_under_nohup: Node) -> None:
    for pid in (node_under_nohup.process, *list_workers(node_under_nohup.process)):
        ignored = re.findall(r"SigIgn:\s+(\w+)", Path(f"/proc/{pid}/status").read_text())[0]
        assert int(ignored, 16) & (1 << (signal.SIGHUP - 1))


def test_worker_passes_its_turn_while_an_outside_writer_blocks_it(node_under_nohup: Node) -> None:
    import fcntl

    with (
        open_client(node_under_nohup.url, node_under_nohup.key) as client,
        ThreadPoolExecutor(1) as pool,
        Path(f"{node_under_nohup.db}.queue-lock").open() as queue,
        Path(f"{node_under_nohup.db}.write-lock").open() as turn,
        closing(apsw.Connection(str(node_under_nohup.db))) as outside,
    ):

        def take_turn() -> bool:
            with suppress(BlockingIOError):
                fcntl.flock(turn, fcntl.LOCK_EX | fcntl.LOCK_NB)
                fcntl.flock(turn, fcntl.LOCK_UN)
                return True
            return False

        outside.set_busy_timeout(60_000)
        outside.execute("BEGIN IMMEDIATE")
        stored = pool.submit(client.post, "/v1/facts", json={"content": "Worth the wait"})
        wait_for(lambda: not take_turn())

        fcntl.flock(queue, fcntl.LOCK_EX)  # as the next worker does
        wait_for(take_turn)

        fcntl.flock(queue, fcntl.LOCK_UN)
        outside.execute("ROLLBACK")
        assert stored.result().status_code == 201


def test_workers_exit_with_a_killed_supervisor(tmp_path: Path) -> None:
    with start_node(tmp_path, **TWO_WORKERS) as (process, *_):
        workers = list_workers(process.pid)

        process.kill()

        wait_for(lambda: not any(map(is_running, workers)))
    assert node_file.find_node(tmp_path / "cortex.db") is None


def test_server_stops_when_its_database_joins_a_cluster(tmp_path: Path) -> None:
    with start_node(tmp_path, **TWO_WORKERS) as (process, *_):
        workers = list_workers(process.pid)
        roster = cortex.settings.load(flags={"home": tmp_path, "db": tmp_path / "cortex.db"}).roster_path
        roster.parent.mkdir(exist_ok=True)

        roster.write_text("{}")

        assert process.wait(60) == 3
        assert not any(map(is_running, workers))


@pytest.mark.parametrize(
    ("options", "variables", "message"),
    [
        (["--http2"], {}, "cannot serve HTTP/2 with several workers"),
        (["--edge-mode"], {}, "in edge mode"),
        (["--stdio"], {}, "cannot combine --stdio"),
        ([], {"CORTEX_CLUSTER_PEERS": "localhost"}, "on a cluster member"),
        ([], {"CORTEX_DB": "signal.py"}, "signal.py"),
        ([], {"CORTEX_BACKUP_EVERY_SECONDS": "60"}, "a worker failed: backup.every_seconds needs a target"),
    ],
)
def test_start_up_error_is_reported_once(
    tmp_path: Path, options: list[str], variables: dict[str, str], message: str
) -> None:
    # A worker must not import this file from its working directory.
    (tmp_path / "signal.py").write_text("raise SystemExit('imported from the working directory')\n" * 20)
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_EMBEDDER_KIND": "none", **variables}
    command = [Path(sys.executable).with_name("cortex"), "serve", "--port", "0", "--workers", "2", *options]

    done = subprocess.run(
        command, env=environment, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False
    )

    assert done.returncode in {2, 3}
    assert done.stdout == ""
    assert done.stderr.count("error (") == 1
    assert message in done.stderr
    assert "Traceback" not in done.stderr
