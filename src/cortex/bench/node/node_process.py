"""The server under test, by default pinned to its own core, and the measurement of its load."""

import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from urllib.parse import urlsplit

from cortex.base import limits
from cortex.base.system.python_command import build_python_command
from cortex.bench import clock, figures, process_tree
from cortex.bench.figures import Figure, Target
from cortex.bench.node import http_load, node_files
from cortex.bench.node.http_load import Load, LoadReply, Talk
from cortex.errors import Unavailable

_LOOKUPS = re.compile(r'cortex_cache_lookups_total\{[^}]*result="(\w+)"[^}]*\} ([\d.e+]+)')

# The measures reported for every load, with their units. CPU is the server's CPU time per request. It is the only
# measure that is unaffected by other load on the machine.
LOAD_MEASURES = MappingProxyType({"rate": "/s", "p50": "ms", "p95": "ms", "p99": "ms", "CPU": "ms"})

_ROUNDS = 3
_ROUND_SECONDS = 2.0
_ROUNDS_QUICK = 1
_ROUND_SECONDS_QUICK = 0.1

# A function that runs one round of load for the given number of seconds.
Drive = Callable[[float], Load]


@dataclass(frozen=True)
class ServedNode:
    """A running server."""

    pid: int
    port: int
    key: str

    def encode_request(self, method: str, path: str, body: bytes = b"", **headers: str) -> bytes:
        return http_load.encode_request(method, path, self.key, body, **headers)

    def encode_greeting(self) -> bytes:
        """Return a request that costs the server almost nothing, to check that it has accepted a connection."""
        return self.encode_request("OPTIONS", "/v1/search")

    def read_resident_mib(self) -> float | None:
        return clock.read_resident_mib(self.pid)

    def read_cpu_ms(self) -> float | None:
        """Return the CPU time of the server and its workers."""
        own_ms = clock.read_cpu_ms(self.pid)
        return None if own_ms is None else own_ms + process_tree.read_background_cpu_ms(self.pid)


@contextmanager
def run_server(
    path: Path, *options: str, embedding: bool = False, is_pinned: bool = True, **variables: str
) -> Iterator[ServedNode]:
    """Run a server on one of the suite's databases during the block. Raises Unavailable if it does not start."""
    with run_command(
        path, "serve", "--port", "0", *options, embedding=embedding, is_pinned=is_pinned, **variables
    ) as process:
        yield ServedNode(process.pid, _read_port(process), node_files.read_api_key(path))


@contextmanager
def run_bare_server(name: str, path: Path, *arguments: str, is_pinned: bool = True) -> Iterator[ServedNode]:
    """Run a bare server from this package during the block. Its first argument is `path`."""
    module = f"{__package__}.{name}"
    with run_command(path, str(path), *arguments, embedding=False, is_pinned=is_pinned, module=module) as process:
        yield ServedNode(process.pid, _read_port(process), "unused")


def _read_port(process: subprocess.Popen[bytes]) -> int:
    assert process.stdout is not None
    port = urlsplit(process.stdout.readline().decode().strip()).port
    if port is None:
        raise Unavailable("the server did not start")
    return port


@contextmanager
def run_command(
    path: Path, *command: str, embedding: bool, is_pinned: bool = True, module: str = "cortex", **variables: str
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a Cortex command on the first core during the block, and move this process to the last core.

    If `embedding` is false, the command has no embedder, regardless of the environment. `variables` are added to it.
    If `is_pinned` is false, both processes share all cores.
    """
    environment = dict(os.environ) | {"CORTEX_DB": str(path), "CORTEX_PROJECT": "project-0"} | variables
    if not embedding:
        environment["CORTEX_EMBEDDER_KIND"] = "none"
    pinning = _pin_to_first_core() if is_pinned else nullcontext(lambda: None)
    # Write the log to disk, as a real deployment does. It is deleted with the folder.
    with path.with_name(f"{path.name}.log").open("wb") as log, pinning as leave_first_core:
        process = subprocess.Popen(  # noqa: S603 - our own command
            build_python_command("-m", module, *command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment,
        )
        leave_first_core()
        with process:
            try:
                yield process
            finally:
                process.terminate()
                try:
                    process.wait(limits.BENCH_STOP_SECONDS)
                except subprocess.TimeoutExpired:
                    process.kill()


@contextmanager
def _pin_to_first_core() -> Iterator[Callable[[], None]]:
    """Pin this process and its new children to the first core. Yield a function that moves it to the last core."""
    if sys.platform != "linux":
        yield lambda: None
        return
    cores = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, {cores[0]})  # Child processes inherit the affinity.
    try:
        yield lambda: os.sched_setaffinity(0, {cores[-1]})
    finally:
        os.sched_setaffinity(0, set(cores))


def send_request(node: ServedNode, asked: bytes) -> LoadReply:
    """Send one request on a new connection and return the reply. Raises Unavailable if there is none."""
    replies: list[LoadReply] = []

    def talk() -> http_load.Talk:
        replies.append((yield asked))

    http_load.drive(node.port, [talk()], 0)
    if not replies:
        raise Unavailable("the server closed the connection without a response")
    return replies[0]


def read_cache_lookups(node: ServedNode) -> Counter[str]:
    """Return the server's own counts of query cache lookups, by result."""
    metrics = send_request(node, node.encode_request("GET", "/metrics")).body.decode()
    counts: Counter[str] = Counter()
    for result, count in _LOOKUPS.findall(metrics):
        counts[result] += round(float(count))
    return counts


def measure_hit_share(node: ServedNode, *, since: Counter[str]) -> float:
    """Return the share of hits among the lookups after an earlier call of `read_cache_lookups`."""
    lookups = read_cache_lookups(node) - since
    return lookups["hit"] / max(1, lookups["hit"] + lookups["miss"])


def measure_load(
    name: str, node: ServedNode, talk: Callable[[], Talk], clients: int, targets: Mapping[str, Target], *, quick: bool
) -> list[Figure]:

    def drive(seconds: float) -> Load:
        return http_load.drive(node.port, [talk() for _ in range(clients)], seconds)

    label = f"{name}, {clients} {'client' if clients == 1 else 'clients'}"
    return measure_rounds(label, node.read_cpu_ms, drive, targets, quick=quick)


def measure_rounds(
    name: str, used: Callable[[], float | None], drive: Drive, targets: Mapping[str, Target], *, quick: bool
) -> list[Figure]:
    """Run several rounds and return the medians. `used` returns the server's CPU time so far, in ms."""
    rounds, seconds = (_ROUNDS_QUICK, _ROUND_SECONDS_QUICK) if quick else (_ROUNDS, _ROUND_SECONDS)
    samples: dict[str, list[float]] = {measure: [] for measure in LOAD_MEASURES}
    failed = 0
    for _ in range(rounds):
        before = used()
        load = drive(seconds)
        after = used()
        failed += load.failed
        if not load.times:
            continue
        samples["rate"].append(load.per_second)
        for percent in (50, 95, 99):
            samples[f"p{percent}"].append(load.percentile_ms(percent))
        if before is not None and after is not None:
            samples["CPU"].append((after - before) / len(load.times))
    notes = {"rate": f"{failed} requests failed"} if failed else {}
    return [
        figures.make_figure(f"{name}: {measure}", unit, samples[measure], targets.get(measure), notes.get(measure, ""))
        for measure, unit in LOAD_MEASURES.items()
        if samples[measure]
    ]
