"""The edge image with 100,000 facts, under hard memory limits and without swap."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from containers import Container, Podman
from large_device import (
    FACTS,
    SEARCH_MODES,
    create_on_copy,
    evict_files,
    limit_memory,
    list_profile_options,
    make_data,
    read_memory,
)

from cortex.bench import corpus
from cortex.bench.cluster.local_node import wait_for

pytestmark = pytest.mark.soak

CLIENTS = 8
SYNC_SECONDS = 1800
DOWNLOADS = {"/v1/export": {"all_projects": True, "output": "all.jsonl"}, "/v1/backup": {"target": "copy.db"}}


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("device")
    make_data(folder)
    return folder


def use_device(device: Container, mode: str) -> None:
    """Search, recall, store and vote from several clients, over REST and MCP."""

    def ask(question: str) -> None:
        assert mode == device.request("POST", "/v1/search", query=question, all_projects=True)["mode"]
        device.request("POST", "/v1/recall", query=question, project=corpus.make_project_name(0))
        fact = device.request("POST", "/v1/facts", content=f"Somebody asked about {question}")["id"]
        device.request("POST", f"/v1/facts/{fact}/votes", vote=1)
        assert "Somebody asked" in device.call_tool("cortex_search", query=question)

    questions = corpus.generate_queries(
        100, [fact.content for fact in corpus.generate_facts(1000)]
    ) + corpus.generate_frequent_queries(20)
    with ThreadPoolExecutor(CLIENTS) as clients:
        list(clients.map(ask, questions))


@pytest.mark.parametrize("megabytes", SEARCH_MODES)
def test_a_busy_device_stays_under_its_limit(podman: Podman, edge_image: str, data: Path, megabytes: int) -> None:
    with create_on_copy(podman, edge_image, data, *list_profile_options(megabytes)) as device:
        evict_files(device)
        device.start()

        use_device(device, SEARCH_MODES[megabytes])
        device.check_health()
        assert device.request("GET", "/v1/ledger/verify")["ok"]
        assert device.request("GET", "/v1/vote-ledger/verify")["ok"]
        output = podman("exec", device.name, "sh", "-c", "cortex key list 2>&1 || true")
        assert "benchmark" in output or (megabytes == 128 and "in another container" in output)
        volume = f"--volume={device.inspect()['Mounts'][0]['Source']}:/data"
        assert "benchmark" in podman("run", "--rm", "--network=none", volume, edge_image, "key", "list")
        for path, fields in DOWNLOADS.items():
            device.client.post(
                device.url + path, headers={"authorization": f"Bearer {device.key}"}, json=fields
            ).raise_for_status()

        assert read_memory(device) == (megabytes, 0)
        used_mb = device.request("GET", "/v1/edge/health")["memory_mb"]
        print(f"the server uses {used_mb} of {megabytes} MB")
        assert used_mb < megabytes
        assert device.stop() == 0


def test_a_new_device_gets_all_facts_of_its_hub_within_128_mb(podman: Podman, edge_image: str, data: Path) -> None:
    with create_on_copy(podman, edge_image, data) as hub, podman.start(edge_image, *limit_memory(128)) as device:
        hub.start()
        device.create_key()
        device.call_tool("cortex_search", query="a client of MCP takes memory too")

        device.request("POST", "/v1/hub/set", url=hub.url, key=hub.key)

        def has_all_facts() -> bool:
            time.sleep(2)  # counting them takes the processor from the sync
            return device.request("GET", "/v1/status")["facts"] == FACTS

        wait_for("all facts", has_all_facts, SYNC_SECONDS)
        assert read_memory(device) == (128, 0)
