"""The time to sync a device with its hub after both stored facts while disconnected."""

import subprocess
import time
from pathlib import Path

from cortex.admin.database_file import ReadStatus
from cortex.base.system.python_command import build_python_command
from cortex.bench import corpus, fixture
from cortex.bench.figures import Figure, Task, at_most, make_figure
from cortex.bench.node import node_process
from cortex.errors import Unavailable
from cortex.sync.ops.hub.hub import ReadHubStatus, SetHub
from cortex.trust.ops.people.api_keys import CreateKey

FACTS = 5_000
QUICK_FACTS = 50
TARGET_SECONDS = 30


def probe(task: Task) -> list[Figure]:
    """Time `cortex hub sync` against a hub on loopback, including process start-up."""
    count = QUICK_FACTS if task.quick else FACTS
    hub = task.path / "sync-hub.db"
    device = task.path / "sync-device.db"
    total = _fill_database(hub, count) + _fill_database(device, count)
    key = fixture.run(hub, lambda app: app.call(CreateKey(name="device", scopes=["write"]))).secret
    with node_process.run_command(hub, "serve", "--port", "0", embedding=False) as process:
        assert process.stdout is not None
        url = process.stdout.readline().decode().strip()
        fixture.run(device, lambda app: app.call(SetHub(url=url, key=key)))
        started = time.perf_counter()
        command = build_python_command("-m", "cortex", "--db", str(device), "hub", "sync")
        done = subprocess.run(command, capture_output=True, check=False, encoding="utf-8")  # noqa: S603 - our own command
        seconds = time.perf_counter() - started
        in_step = fixture.run(device, lambda app: app.call(ReadHubStatus())).in_step
    if not in_step or {_count_facts(hub), _count_facts(device)} != {total}:
        raise Unavailable(f"the device still differs from the hub after a sync: {done.stderr.strip()}")
    name = f"device in step after {count:,} new facts on each side"
    return [make_figure(name, "s", [seconds], at_most(TARGET_SECONDS), "without embedding")]


def _fill_database(path: Path, count: int) -> int:
    fixture.run(path, lambda app: fixture.store(app, corpus.generate_facts(count, label=path.stem)))
    return _count_facts(path)


def _count_facts(path: Path) -> int:
    return fixture.run(path, lambda app: app.call(ReadStatus())).facts
