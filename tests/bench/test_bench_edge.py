"""The `edge` suite: servers run in separate processes, and all of them exit."""

import itertools
import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from cortex.bench import fixture
from cortex.bench.figures import Benchmark, Task
from cortex.bench.node import node_files, verify_under_load
from cortex.bench.node.node_process import LOAD_MEASURES
from cortex.bench.table import lines
from cortex.errors import Unavailable
from earlier_releases import use_release
from local_model import MODELS, needs_model
from sampling import PROFILE

CLIENTS = ("1 client", "32 clients")
WHAT = (
    "kept search",
    "new search, by words",
    "new search, by meaning",
    "store",
    "store, embedding",
    "kept search through MCP over HTTP",
    "kept search through MCP over WebSockets",
)
LOADS = [
    *(f"{what}, {clients}" for what in WHAT for clients in CLIENTS),
    "uncached recall of a project, 1 client",
    "uncached recall by a query, 1 client",
    "batch of 100, 8 clients",
    "kept search through MCP over stdio, 1 client",
    "kept search through MCP over HTTP with 10 stores/s, 32 clients",
    "constant result from the bare MCP SDK, 32 clients",
    "kept search on the bare server, 32 clients",
]


@needs_model
@pytest.mark.timeout(600)
def test_a_quick_run_loads_nodes_and_no_request_fails(tmp_path: Path) -> None:
    baseline = use_release("2f9b56ae")["PYTHONPATH"]
    script = Path(__file__).with_name("short_edge_run.py")
    environ = os.environ | {
        "CORTEX_EMBEDDER_KIND": "local",
        "CORTEX_EMBEDDER_FOLDER": str(MODELS),
        "CORTEX_TESTS": PROFILE,
        "PYTHONPATH": str(script.parents[1]),
        "TMPDIR": str(tmp_path),
    }

    output = subprocess.check_output([sys.executable, script, baseline], env=environ)

    found = msgspec.json.decode(output, type=Benchmark)
    names = {figure.name for figure in found.figures}
    assert set() == {": ".join(pair) for pair in itertools.product(LOADS, LOAD_MEASURES)} - names
    assert [
        figure.name for figure in found.figures if figure.verdict == "not measured" and "wrk" not in figure.name
    ] == []
    assert [figure for figure in found.figures if "failed" in figure.note] == []
    assert [figure.value for figure in found.figures if figure.name.endswith("wrong answers")] == [0]
    assert [figure.value for figure in found.figures if figure.name.endswith("1,000 requests/s: errors")] == [0] * 9
    assert len(names) == len(found.figures)
    assert "steady full-text load, 500 requests/s: p99 against the baseline" in names
    assert "steady hybrid load, 1,000 requests/s: p99 against the bare server" in names
    assert "cached search: CPU against the baseline" in names
    assert "baseline, 500 requests/s: backlog drained in" in names
    assert "steady team load, 1,000 requests/s: waiting for links at the end" in names
    assert "capacity of two workers against one" in names
    assert "overload with new queries: recovery" in names
    assert all(load in "\n".join(lines(found)) for load in LOADS)
    assert list(tmp_path.iterdir()) == []


def test_searches_beside_a_failed_verification_give_no_figure(tmp_path: Path) -> None:
    task = Task(probe="edge verification", folder=str(tmp_path), quick=True, size=30)
    node_files.make(task)
    with closing(sqlite3.connect(fixture.locate_facts_db(tmp_path, task.size))) as connection:
        connection.executescript("DROP TRIGGER transactions_stay; DELETE FROM transactions WHERE idx = 5")

    with pytest.raises(Unavailable, match="found problems in the ledger"):
        verify_under_load.measure_during_verification(task)
