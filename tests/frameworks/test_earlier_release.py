"""The adapters, with the data and the server of an earlier release."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

import adapter_program
import pytest

import cortex
from cortex.integrations.langgraph import CortexStore
from earlier_releases import use_release
from suites import needs_package

pytestmark = needs_package("anthropic")

OLD_COMMIT = "c4424911"


class OldRun(NamedTuple):
    db: Path
    environment: dict[str, str]
    key: str
    results: dict[str, str]


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> OldRun:
    folder = tmp_path_factory.mktemp("old")
    environment = os.environ | {
        **use_release(OLD_COMMIT),
        "CORTEX_HOME": str(folder / "home"),
        "CORTEX_EMBEDDER_KIND": "none",
        "CORTEX_RESIDENT": "off",
        "OPENAI_AGENTS_DISABLE_TRACING": "1",
    }
    db = folder / "data" / "memory.db"
    output = json.loads(subprocess.check_output([sys.executable, adapter_program.__file__, db], env=environment))
    assert Path(output["source"]).is_relative_to(environment["PYTHONPATH"])
    shutil.copytree(db.parent, folder / "copy")
    return OldRun(db, environment, output["key"], output["results"])


def check_writes(store: CortexStore) -> None:
    zoe = adapter_program.NAMESPACES[0]
    store.put(zoe, "new", {"n": 7})
    store.put(zoe, "K/8", {"n": 8})
    assert [item.value["n"] for item in store.search((), limit=3)] == [8, 2, 7]
    assert [store.sweep_ttl(), store.sweep_ttl()] == [1, 0]


def test_old_data_is_read_unchanged(old: OldRun) -> None:
    with cortex.open(old.db.parents[1] / "copy" / old.db.name, embedder_kind="none") as memory:
        assert old.results == adapter_program.read_data(memory)
        check_writes(CortexStore(memory))


def test_an_old_server_returns_the_same_results(old: OldRun) -> None:
    command: list[Any] = [sys.executable, "-m", "cortex", "--db", old.db, "serve", "--port", "0"]
    with subprocess.Popen(command, env=old.environment, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        try:
            with cortex.open(server.stdout.readline().strip(), key=old.key) as memory:
                assert old.results == adapter_program.read_data(memory)
                [expired] = memory.list_facts(project="langgraph/expired", every=True)
                check_writes(CortexStore(memory, erase=True))
                with pytest.raises(cortex.NotFound, match="forgotten"):
                    memory.show(expired.id)
        finally:
            server.terminate()
