"""`cortex serve` features for the edge image: a separate MCP port, and a hub configured in the settings."""

import asyncio
import sys
from contextlib import ExitStack
from pathlib import Path

import httpx2
import pytest

import cortex
import forked
from cortex.base.system.process_memory import measure_container_free_mb
from cortex.bench import corpus, fixture
from cortex.bench.cluster.local_node import reserve_port
from cortex.errors import CortexError
from cortex.sync.ops.hub import hub_status
from cortex.sync.ops.hub.hub import apply_hub_settings
from cortex.trust.ops.people.api_keys import CreateKey, RevokeKey
from cortex.trust.ops.verification import run, runner
from cortex.trust.ops.verification.facts_log import VerificationTask
from nodes import Node, run_server


def start_device(folder: Path, **settings: str) -> hub_status.HubAddress | None:
    with fixture.open_throwaway(folder / "device.db", **settings) as app:
        asyncio.run(apply_hub_settings(app.context))
        return hub_status.read_address(app.context.settings)


def test_the_second_port_needs_a_key_and_has_no_rest(tmp_path: Path) -> None:
    with ExitStack() as stack:
        port = reserve_port(stack)
        node = stack.enter_context(run_server(tmp_path, "--mcp-port", str(port)))
        client = stack.enter_context(httpx2.Client(base_url=f"http://127.0.0.1:{port}", timeout=60))
        key = {"authorization": f"Bearer {node.key}"}

        assert client.get(f"{node.url}/v1/facts", headers=key).status_code == 200
        assert client.get("/v1/facts", headers=key).is_client_error
        assert client.post("/mcp", json={}).status_code == 401


def test_http2_refuses_a_second_port() -> None:
    command = [sys.executable, "-m", "cortex", "serve", "--port", "0", "--mcp-port", "0", "--http2"]

    done = forked.run(command, capture_output=True, text=True, timeout=120, check=False)

    assert done.returncode == 2
    assert "cannot be served with a second port" in done.stderr


def test_a_hub_in_the_settings_is_checked_only_when_it_changes(tmp_path: Path) -> None:
    with run_server(tmp_path) as hub, cortex.open(hub.url, key=hub.key) as admin:
        key = admin.call(CreateKey(name="device", scopes=["write"])).secret
        start_device(tmp_path, hub_url=hub.url, hub_key=key)
        admin.call(RevokeKey(id="device"))

        assert hub_status.HubAddress(url=hub.url, key=key) == start_device(tmp_path, hub_url=f"{hub.url}/", hub_key=key)
        assert hub_status.HubAddress(url=hub.url, key=hub.key) == start_device(
            tmp_path, hub_url=hub.url, hub_key=hub.key
        )
        with pytest.raises(CortexError, match="refused the request"):
            start_device(tmp_path, hub_url=hub.url, hub_key=key)


def test_a_device_verifies_in_the_background_without_a_second_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(runner, "run_in_worker")
    with fixture.open_throwaway(tmp_path / "device.db", edge_mode="on") as app:
        asyncio.run(fixture.store(app, corpus.generate_facts(3)))
        task = run.build_task(app.context, VerificationTask, incremental=False, nice=10)

        assert asyncio.run(run.verify_transactions(app.context, task)).ok


@pytest.mark.parametrize(
    ("file", "limit", "room"),
    [("memory.max", 128 << 20, 28), ("memory.max", "max", None), ("memory/memory.limit_in_bytes", 128 << 20, 38)],
)
def test_free_container_memory_ignores_the_page_cache(
    tmp_path: Path, file: str, limit: object, room: int | None
) -> None:
    (tmp_path / "memory").mkdir()
    (tmp_path / file).write_text(f"{limit}\n")
    (tmp_path / file).with_name("memory.stat").write_text(f"file {20 << 20}\nanon {100 << 20}\ntotal_rss {90 << 20}\n")

    assert room == measure_container_free_mb(tmp_path)


def test_a_hub_without_a_key_is_refused(tmp_path: Path, shared_node: Node) -> None:
    with pytest.raises(cortex.Invalid, match=r"hub\.key is not"):
        start_device(tmp_path, hub_url=shared_node.url)
