"""Cortex behind real nginx: with its defaults, as a gateway that answers itself, and with the guide's file."""

import asyncio
import json
import random
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path

import httpx2
import pytest
from tests.cli.argv import drive
from tests.mcp import network_clients
from tests.sync.hub.sites import Site, wait_for

import cortex
from cortex import settings
from cortex.hooks import error_log, events, recall_from_node, save, save_queue
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.projects import private_record
from cortex.memory.prompts.hook_query import HookQuery
from cortex.sync.ops.hub.hub import SetHub
from nodes import Node, run_server
from suites import needs_program

pytestmark = needs_program("nginx")

GUIDE_FILE = Path(__file__).parents[2] / "docs" / "nginx.conf"
# The addresses in the guide's file. The tests replace them with free ports.
PROXY_ADDRESS = "127.0.0.1:8480"
SERVER_ADDRESS = "127.0.0.1:8484"
FORWARD = f"proxy_pass http://{SERVER_ADDRESS};"
MAIN_CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log access.log;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    include cortex.conf;
}
"""


def write_site(rules: str = FORWARD) -> str:
    return f"server {{ listen {PROXY_ADDRESS}; location / {{ {rules} }} }}"


@contextmanager
def run_nginx(folder: Path, site: str, node: Node) -> Iterator[Node]:
    """Yield the node with the proxy's URL."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        host, port = probe.getsockname()
    site = site.replace(PROXY_ADDRESS, f"{host}:{port}").replace(SERVER_ADDRESS, node.url.removeprefix("http://"))
    folder.mkdir()
    (folder / "cortex.conf").write_text(site)
    (folder / "nginx.conf").write_text(MAIN_CONFIG)
    with subprocess.Popen(["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]) as process:

        def is_listening() -> bool:
            assert process.poll() is None, "nginx has exited"
            with socket.socket() as client:
                return client.connect_ex((host, port)) == 0

        try:
            wait_for(is_listening)
            yield replace(node, url=f"http://{host}:{port}")
        finally:
            process.kill()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with run_server(tmp_path_factory.mktemp("nginx"), CORTEX_SERVE_PROXIES="127.0.0.1") as running:
        yield running


@pytest.fixture
def start_proxy(node, tmp_path, monkeypatch):
    """A function that starts nginx with a site. The test runs in a home and a project of its own."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_PROJECT", f"p{random.getrandbits(32)}")
    monkeypatch.chdir(tmp_path)
    with ExitStack() as cleanup:
        yield lambda site: cleanup.enter_context(run_nginx(tmp_path / "nginx", site, node))


def make_texts(count: int, size_bytes: int) -> list[str]:
    """Return distinct texts, which compress about as well as prose."""
    generator = random.Random(count)
    words = ["".join(generator.choices("aeioubcdfghklmnprst", k=8)) + "é" for _ in range(20_000)]
    return [" ".join(generator.choices(words, k=size_bytes // 11)) for _ in range(count)]


def write_facts(path: Path, texts: list[str]) -> str:
    path.write_text("".join(json.dumps({"content": text}, ensure_ascii=False) + "\n" for text in texts))
    return str(path)


def count_facts(node: Node) -> int:
    with cortex.open(node.url, key=node.key) as memory:
        listed = memory.call(ListProjects())
    return sum(project.facts for project in listed.projects if project.name == listed.current)


def run_import(proxy: Node, path: str) -> tuple[int, str]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CORTEX_URL", proxy.url)
        patch.setenv("CORTEX_KEY", proxy.key)
        code, out, err = drive(["import", path])
    return code, (out + err).decode()


def test_connect_stays_within_the_default_limit(start_proxy, node, tmp_path):
    proxy = start_proxy(write_site())
    texts = make_texts(2_000, 3_000)
    with cortex.open() as memory:
        memory.store_batch([{"content": text} for text in texts[:1_000]])
        memory.store_batch([{"content": text} for text in texts[1_000:]])

    code, _, err = drive(["connect", proxy.url, "--key", proxy.key, "--yes"])

    assert code == 0, err
    assert count_facts(node) == len(texts)
    assert '" 413 ' not in (tmp_path / "nginx" / "access.log").read_text()


def test_connect_adapts_to_a_lower_limit(start_proxy, node):
    proxy = start_proxy(write_site(f"client_max_body_size 50k; {FORWARD}"))
    with cortex.open() as memory:
        memory.store_batch([{"content": text} for text in make_texts(40, 3_000)])

    code, _, err = drive(["connect", proxy.url, "--key", proxy.key, "--yes"])

    assert code == 0, err
    assert count_facts(node) == 40


def test_device_stays_within_the_default_limit(start_proxy, tmp_path):
    proxy = start_proxy(write_site())
    texts = make_texts(300, 10_000)
    with closing(Site(tmp_path / "laptop")) as device:
        for start in range(0, len(texts), 20):
            device.call(StoreFacts(facts=[NewFact(content=text) for text in texts[start : start + 20]]))
        device.call(SetHub(url=proxy.url, key=proxy.key))

        assert device.sync().sent >= len(texts)


def test_device_names_a_lower_limit(start_proxy, tmp_path):
    proxy = start_proxy(write_site(f"client_max_body_size 10k; {FORWARD}"))
    with closing(Site(tmp_path / "laptop")) as device:
        device.store(make_texts(1, 100_000)[0])
        device.call(SetHub(url=proxy.url, key=proxy.key))

        with pytest.raises(cortex.TooLarge, match="size limit of a proxy"):
            device.sync()


def test_session_over_the_limit_stays_queued(start_proxy, tmp_path, monkeypatch):
    proxy = start_proxy(write_site(f"client_max_body_size 100; {FORWARD}"))
    monkeypatch.setenv("CORTEX_URL", proxy.url)
    monkeypatch.setenv("CORTEX_KEY", proxy.key)
    config = settings.load()
    config.home.mkdir(exist_ok=True)
    private_record.update_record(config, keeps_episodes=False)
    answer = "Blank lines were taken for comments, and count now."
    event = events.Event("codex", "SessionEnd", "1", tmp_path, "", "", "Count blank lines too", answer)
    save_queue.enqueue(config.home, event, {}, always=True)

    failed = save.save_waiting(config.home)

    assert len(failed) == 1
    assert save_queue.list_queued_paths(config.home) == failed
    assert "size limit of a proxy" in error_log.locate_log(config.home).read_text()


def test_folder_import_stays_within_the_default_limit(start_proxy, node, tmp_path):
    proxy = start_proxy(write_site())
    (tmp_path / "notes").mkdir()
    for number, text in enumerate(make_texts(30, 50_000)):
        write_facts(tmp_path / "notes" / f"{number}.jsonl", [text])

    code, output = run_import(proxy, "notes")

    assert code == 0, output
    assert count_facts(node) == 30


@pytest.mark.parametrize("lingering", ["on", "off"])
def test_large_import_names_the_limit(start_proxy, tmp_path, lingering):
    """Without lingering, nginx closes the connection during the upload, so its response may be lost."""
    proxy = start_proxy(write_site(f"lingering_close {lingering}; {FORWARD}"))

    code, output = run_import(proxy, write_facts(tmp_path / "facts.jsonl", make_texts(500, 10_500)))

    assert code != 0
    assert "proxy" in output
    assert "size limit" in output
    assert "status 413" in output or lingering == "off"


def test_large_import_passes_the_guides_file(start_proxy, node, tmp_path):
    proxy = start_proxy(GUIDE_FILE.read_text())

    code, output = run_import(proxy, write_facts(tmp_path / "facts.jsonl", make_texts(500, 10_500)))

    assert code == 0, output
    assert count_facts(node) == 500


@pytest.mark.parametrize("transport", ["http", "sse", "websocket"])
def test_mcp_passes_the_guides_file(start_proxy, transport):
    proxy = start_proxy(GUIDE_FILE.read_text())

    async def list_tools() -> list[str]:
        async with network_clients.session(proxy, transport) as session:
            return [tool.name for tool in (await session.list_tools()).tools]

    assert "cortex_search" in asyncio.run(list_tools())


def test_guides_file_forwards_the_headers(start_proxy, node):
    proxy = start_proxy(GUIDE_FILE.read_text())
    from_dashboard = network_clients.headers(node.key, origin=proxy.url)

    assert httpx2.get(f"{proxy.url}/v1/facts", headers=from_dashboard).status_code == 200
    # Only a local caller may read the metrics without an API key.
    assert httpx2.get(f"{node.url}/metrics").status_code == 200
    assert httpx2.get(f"{proxy.url}/metrics").status_code == 401


@pytest.mark.parametrize(
    ("status", "text"),
    [(200, "'<html>Sign in</html>'"), (302, "/login"), (401, ""), (403, ""), (404, ""), (504, "")],
)
def test_every_client_names_a_gateways_answer(start_proxy, tmp_path, status, text):
    proxy = start_proxy(write_site(f"return {status} {text};"))
    expected = rf"(?s)(?=.*proxy).*status {status}"

    with cortex.open(proxy.url, key=proxy.key) as memory, pytest.raises(cortex.Unavailable, match=expected):
        memory.list_facts()

    token = events.RUN.set(events.HookRun())
    with pytest.raises(cortex.Unavailable, match=expected):
        recall_from_node.select_facts(
            settings.load(flags={"url": proxy.url, "key": proxy.key}), HookQuery(project="here")
        )
    events.RUN.reset(token)

    with closing(Site(tmp_path / "laptop")) as device, pytest.raises(cortex.CortexError, match=expected):
        join_and_sync(device, proxy)


def join_and_sync(device: Site, hub: Node) -> None:
    device.call(SetHub(url=hub.url, key=hub.key))
    device.sync()
