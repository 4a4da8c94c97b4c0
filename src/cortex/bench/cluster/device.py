"""A device that was offline while both it and its hub stored facts: how long until they are in step."""

import subprocess
import time
from pathlib import Path

from cortex.base.system.python_command import build_python_command
from cortex.bench import corpus, fixture
from cortex.bench.figures import Figure, at_most, measured
from cortex.bench.node import node_process
from cortex.bench.task import Task
from cortex.errors import Unavailable
from cortex.ops.node.api_keys import CreateKey
from cortex.ops.node.database_file import ReadStatus
from cortex.ops.sync.hub import ReadHubStatus, SetHub

FACTS = 5_000
QUICK_FACTS = 50
TARGET_SECONDS = 30


def probe(task: Task) -> list[Figure]:
    """Time `cortex hub sync`, from the start of its process, against a hub on loopback."""
    count = QUICK_FACTS if task.quick else FACTS
    hub, device = task.path / "sync-hub.db", task.path / "sync-device.db"
    total = _fill(hub, count) + _fill(device, count)
    key = fixture.run(hub, lambda app: app.call(CreateKey(name="device", scopes=["write"]))).secret
    with node_process.started(hub, "serve", "--port", "0", embedding=False) as process:
        assert process.stdout is not None
        url = process.stdout.readline().decode().strip()
        fixture.run(device, lambda app: app.call(SetHub(url=url, key=key)))
        started = time.perf_counter()
        command = build_python_command("-m", "cortex", "--db", str(device), "hub", "sync")
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - our own command
        seconds = time.perf_counter() - started
        in_step = fixture.run(device, lambda app: app.call(ReadHubStatus())).in_step
    if not in_step or {_count(hub), _count(device)} != {total}:
        raise Unavailable(f"the device is not in step after a sync: {done.stderr.strip()}")
    name = f"device in step after {count:,} new facts on each side"
    return [measured(name, "s", [seconds], at_most(TARGET_SECONDS), "without embedding")]


def _fill(path: Path, count: int) -> int:
    fixture.run(path, lambda app: fixture.store(app, corpus.facts(count, label=path.stem)))
    return _count(path)


def _count(path: Path) -> int:
    return fixture.run(path, lambda app: app.call(ReadStatus())).facts
