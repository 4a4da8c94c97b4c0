"""The deletion of expired items from the LangGraph store."""

import asyncio
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from framework_samples import is_on_disk

import cortex
from cortex.client.api import SyncCortex
from cortex.integrations import langgraph as adapter
from cortex.integrations.langgraph import AsyncCortexStore, CortexStore
from cortex.requests import RetractFact
from suites import needs_package

pytestmark = needs_package("langgraph")

ANA = ("users", "ana")
PROJECT = "langgraph/users/ana"
WAIT_SECONDS = 60


@pytest.mark.parametrize("erase", [False, None, True])
def test_a_sweep_deletes_only_expired_items(
    any_memory: SyncCortex, prefix: str, erase: bool | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(adapter, "SWEEP_BATCH_ITEMS", 2)
    store = CortexStore(any_memory, prefix=prefix, erase=erase)
    for key, ttl in [("a", 0), ("a", 0), ("again", 0), ("again", 60), ("forever", None)]:
        store.put(ANA, key, {}, ttl=ttl)

    assert [store.sweep_ttl(), store.sweep_ttl()] == [3, 0]
    assert [item.key for item in store.search(())] == ["again", "forever"]
    assert (3 if erase is False else 0) == len(any_memory.list_facts(all_projects=True, retracted=True))


def test_a_sweep_erases_what_an_earlier_one_retracted(local: SyncCortex, tmp_path: Path) -> None:
    store = CortexStore(local, erase=False)
    store.put(ANA, "k", {"text": "quokka"}, ttl=0)
    CortexStore(local, prefix="other").put(ANA, "k", {"text": "wombat"}, ttl=0)
    store.sweep_ttl()
    assert is_on_disk(tmp_path, "quokka")

    CortexStore(local, erase=True).sweep_ttl()

    assert not is_on_disk(tmp_path, "quokka")
    assert is_on_disk(tmp_path, "wombat")


def test_a_sweep_revives_no_earlier_value(local: SyncCortex) -> None:
    store = CortexStore(local)
    store.put(ANA, "k", {"n": 1})
    [fact] = local.list_facts(project=PROJECT)
    # This is the state after two processes have created the item at once.
    local.store('{"n": 2}', project=PROJECT, type=fact.type, key="k", tags=fact.tags, meta=fact.meta)
    store.put(ANA, "k", {"n": 3}, ttl=0)

    assert store.sweep_ttl() == 1
    assert store.get(ANA, "k") is None


def test_an_item_that_is_renewed_during_a_sweep_stays(local: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    store = CortexStore(local, erase=True)
    store.put(ANA, "k", {}, ttl=0)
    call = local.call

    def renew_first(request: Any) -> Any:
        if isinstance(request, RetractFact):
            local.revise(request.id, clear=["valid_until"])
        return call(request)

    monkeypatch.setattr(local, "call", renew_first)

    assert store.sweep_ttl() == 0
    assert store.get(ANA, "k") is not None


def test_the_sweeper_of_an_async_memory_retries(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    errors = [cortex.Unavailable("the disk is busy")]
    retracting = threading.Event()

    class FailingOnce(cortex.Cortex):
        async def call(self, request: Any) -> Any:
            if isinstance(request, RetractFact):
                if errors:
                    raise errors.pop()
                retracting.set()
            return await super().call(request)

    async def sweep() -> None:
        async with FailingOnce(tmp_path / "memory.db", embedder_kind="none") as memory:
            store = AsyncCortexStore(memory)
            await store.aput(ANA, "k", {}, ttl=0)
            finished = await store.start_ttl_sweeper(0.0001)
            assert await asyncio.to_thread(retracting.wait, WAIT_SECONDS)
            assert await store.stop_ttl_sweeper()
            await finished
            assert await store.sweep_ttl() == 0

    asyncio.run(sweep())
    assert "the disk is busy" in caplog.text


def test_the_sweeper_ends_with_its_store_or_memory(local: SyncCortex) -> None:
    finished = CortexStore(local).start_ttl_sweeper(60)
    assert finished.result(WAIT_SECONDS) is None

    store = CortexStore(local)
    finished = store.start_ttl_sweeper(0.0001)
    local.close()
    assert finished.result(WAIT_SECONDS) is None


FORKING = """
import os, sys, threading, cortex
from cortex.integrations.langgraph import CortexStore
from cortex.requests import RetractFact

memory = cortex.open(sys.argv[1], embedder_kind="none")
store = CortexStore(memory, erase=False, ttl={"sweep_interval_minutes": 0.0005})
reading, writing = os.pipe()
if os.fork():
    store.stop_ttl_sweeper()
    os.write(writing, b"x")
    os.wait()
    print(len(memory.list_facts(all_projects=True, retracted=True)))
else:
    os.read(reading, 1)
    retracting = threading.Event()
    call = memory.call

    def watch(request):
        if isinstance(request, RetractFact):
            retracting.set()
        return call(request)

    memory.call = watch
    store.put(("a",), "k", {}, ttl=0)
    retracting.wait(60)
    store.stop_ttl_sweeper()
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_process_goes_on_sweeping(tmp_path: Path) -> None:
    assert subprocess.check_output([sys.executable, "-c", FORKING, tmp_path / "memory.db"], timeout=200) == b"1\n"
