"""Load measurements for a server: request rate, latency, and CPU time per request."""

from collections.abc import Callable, Mapping
from types import MappingProxyType

from cortex.bench import figures
from cortex.bench.figures import Figure, Target
from cortex.bench.node import http_load
from cortex.bench.node.http_load import Load, Talk
from cortex.bench.node.node_process import ServedNode

# The measures reported for every load, with their units. CPU is the server's CPU time per request. It is the only
# measure that is unaffected by other load on the machine.
LOAD_MEASURES = MappingProxyType({"rate": "/s", "p50": "ms", "p95": "ms", "p99": "ms", "CPU": "ms"})

_ROUNDS = 3
_ROUND_SECONDS = 2.0
_ROUNDS_QUICK = 1
_ROUND_SECONDS_QUICK = 0.1

# A function that runs one round of load for the given number of seconds.
Drive = Callable[[float], Load]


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
