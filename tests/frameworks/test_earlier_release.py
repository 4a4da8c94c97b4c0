"""The adapters, with the data of an earlier release."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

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
    return OldRun(db, output["results"])


def check_writes(store: CortexStore) -> None:
    zoe = adapter_program.NAMESPACES[0]
    store.put(zoe, "new", {"n": 7})
    store.put(zoe, "K/8", {"n": 8})
    assert [item.value["n"] for item in store.search((), limit=3)] == [8, 2, 7]
    assert [store.sweep_ttl(), store.sweep_ttl()] == [1, 0]


def test_old_data_is_read_unchanged(old: OldRun) -> None:
    with cortex.open(old.db, embedder_kind="none") as memory:
        assert old.results == adapter_program.read_data(memory)
        check_writes(CortexStore(memory))
