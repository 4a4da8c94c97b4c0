"""A stdio server proxies to a shared server with the same database, and continues alone when that server stops."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

import forked
from client import Client, connect_client, environment
from cortex.bench.cluster.local_node import wait_for
from cortex.server import node_file
from nodes import Node, run_server

MEMORY_KB = 60_000


@contextmanager
def serve_node(folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A node of the file that clients in `folder` use."""
    environment = {**os.environ, "HOME": str(folder), "CORTEX_DB": str(folder / "memory.db")}
    environment |= {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_PROJECT": "of-the-node"}
    with forked.Popen(
        [sys.executable, "-m", "cortex", "serve", "--port", "0"], stdout=subprocess.PIPE, env=environment, cwd=folder
    ) as node:
        assert node.stdout is not None
        assert node.stdout.readline()
        try:
            yield node
        finally:
            node.kill()


def memory_kb(client: Client) -> int:
    text = Path(f"/proc/{client.process.pid}/status").read_text()
    return int(next(line.split()[1] for line in text.splitlines() if line.startswith("VmRSS:")))


def has_database_open(client: Client) -> bool:
    """Whether the client's server has the database open itself."""
    return "memory.db" in " ".join(
        str(path.readlink()) for path in Path(f"/proc/{client.process.pid}/fd").iterdir() if path.is_symlink()
    )


@pytest.mark.skipif(not Path("/proc").is_dir(), reason="memory is read from /proc")
def test_proxy_is_small_and_does_not_open_the_database(tmp_path: Path) -> None:
    with (
        serve_node(tmp_path),
        connect_client(tmp_path, fresh=True, CORTEX_MCP_TOOLS="trust", CORTEX_PROJECT="of-the-client") as client,
    ):
        tools = {tool["name"] for tool in client.ask("tools/list")["result"]["tools"]}
        stored = client.call("cortex_store", {"content": "Stored through the node"})

        assert "cortex_verify_votes" in tools
        assert stored["project"] == "of-the-client"
        assert stored["actor"] == "line-client"
        assert memory_kb(client) < MEMORY_KB
        assert not has_database_open(client)
        assert client.close() == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_proxy_continues_alone_when_the_server_stops(tmp_path: Path, number: int) -> None:
    with serve_node(tmp_path) as node, connect_client(tmp_path) as client:
        stored = client.call("cortex_store", {"content": "Stored through the node"})

        node.send_signal(number)

        assert "Stored through" in client.text("cortex_search", {"query": "node"})
        assert stored["id"] == client.call("cortex_show", {"id": stored["id"]})["id"]
        assert client.close() == 0


def test_client_reconnects_to_a_restarted_server(tmp_path: Path) -> None:
    (tmp_path / "client").mkdir()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])

    with ExitStack() as first:
        node = first.enter_context(run_server(tmp_path, "--port", port))
        named = {"CORTEX_URL": node.url, "CORTEX_KEY": node.key, "CORTEX_PROJECT": "from-afar"}
        with connect_client(tmp_path / "client", **named) as client:
            assert client.call("cortex_store", {"content": "Stored on the node"})["project"] == "from-afar"
            first.close()
            with restart_node(node, port):
                assert "Stored on the node" in client.text("cortex_search", {"query": "node"})
            assert not (tmp_path / "client" / "memory.db").exists()


def test_private_facts_are_found_if_their_file_appears_later(tmp_path: Path) -> None:
    home = tmp_path / "client"
    home.mkdir()
    store = [sys.executable, "-m", "cortex", "store", "--private", "My tea is sencha"]

    with run_server(tmp_path) as node:
        named = {"CORTEX_URL": node.url, "CORTEX_KEY": node.key, "CORTEX_PROJECT": "from-afar"}
        with connect_client(home, **named) as client:
            client.call("cortex_store", {"content": "The office has tea"})
            forked.run(store, env=environment(home, **named), cwd=home, check=True)

            found = client.text("cortex_search", {"query": "tea"})

    assert "sencha" in found
    assert "office" in found


@contextmanager
def restart_node(node: Node, port: str) -> Iterator[None]:
    """Another process for a node that was killed."""

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(port))) == 0

    own = {**os.environ, "HOME": str(node.db.parent), "CORTEX_DB": str(node.db), "CORTEX_EMBEDDER_KIND": "none"}
    with forked.Popen([sys.executable, "-m", "cortex", "serve", "--port", port], env=own) as process:
        try:
            wait_for("the restarted server", is_listening)
            yield
        finally:
            process.kill()


def test_missing_certificate_file_is_reported(tmp_path: Path) -> None:
    named = {"CORTEX_URL": "https://127.0.0.1:1", "CORTEX_KEY": "ctx_unused"}

    with connect_client(tmp_path, **named, CORTEX_URL_CA=str(tmp_path / "nothing.pem")) as client:
        assert "cannot load certificates" in client.text("cortex_search", {"query": "tea"})


def test_api_key_for_a_local_server_bypasses_http_proxies(tmp_path: Path) -> None:
    with run_server(tmp_path) as node, socket.create_server(("127.0.0.1", 0)) as proxy:
        place = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        through = {"CORTEX_URL": node.url, "CORTEX_KEY": node.key, "HTTP_PROXY": place, "http_proxy": place}
        with connect_client(tmp_path, **through, NO_PROXY="", no_proxy="") as client:
            assert client.call("cortex_store", {"content": "Stored"})["content"] == "Stored"

        proxy.settimeout(0)
        with pytest.raises(BlockingIOError):
            proxy.accept()


def test_requests_sent_before_eof_are_answered(tmp_path: Path) -> None:
    with serve_node(tmp_path), connect_client(tmp_path) as client:
        assert client.process.stdin is not None
        assert client.process.stdout is not None
        client.send("tools/call", {"name": "cortex_store", "arguments": {"content": "Last words"}})
        client.process.stdin.close()

        answer: dict[str, Any] = json.loads(client.process.stdout.readline())

        assert answer["result"]["structuredContent"]["content"] == "Last words"
        assert client.process.wait(30) == 0


def test_server_address_file_is_private_and_removed_on_exit(tmp_path: Path) -> None:
    database = tmp_path / "memory.db"
    there = node_file.NodeAddress("http://127.0.0.1:1", "secret")
    told = tmp_path / "memory.db.node"

    with node_file.publish(database, there) as first, node_file.publish(database, there) as second:
        assert first is True
        assert second is False
        assert there == node_file.find_node(database)
        assert told.stat().st_mode & 0o777 == 0o600
        told.chmod(0o644)
        assert node_file.find_node(database) is None

    assert not told.exists()
    assert node_file.find_node(database) is None


def test_stale_address_file_is_ignored(tmp_path: Path) -> None:
    left = tmp_path / "memory.db.node"
    left.touch(0o600)
    left.write_text('{"url":"http://127.0.0.1:1","secret":"x"}')

    assert node_file.find_node(tmp_path / "memory.db") is None
