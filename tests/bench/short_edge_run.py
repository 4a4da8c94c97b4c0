"""Run the `edge` suite with short loads, and print its result. The argument is the baseline's folder.

Unless CORTEX_TESTS=full, the probes run in this process, so that they can start their servers as forks.
"""

import os
import pkgutil
import sys
from contextlib import chdir
from unittest import mock

import msgspec
from probe_workers import allow_fork

import forked
from cortex.bench import probe_process, steps, suites, worker
from cortex.bench.figures import Answer, Task
from cortex.bench.node import capacity, node_process, rest, steady, turns
from sampling import PROFILE


def measure_here(task: Task) -> Answer:
    environ = allow_fork(probe_process.build_environment(task.path))
    with (
        mock.patch.dict(os.environ, environ, clear=True),
        chdir(task.path),
        forked.replace_popen(node_process, forked.Popen),
    ):
        return Answer(figures=pkgutil.resolve_name(worker._PROBES[task.probe])(task))


def shorten_loads() -> None:
    capacity._QUICK_SHARE = 0.01
    turns.REPEATED_QUERIES = 10
    turns.TEAM_AGENTS = 10
    rest._KNOWN = 200
    rest._REPEATED = 10
    steady._TURN_SECONDS_QUICK = 0.06
    turns._POLL_SECONDS = 0.02


if __name__ == "__main__":
    if PROFILE == "quick":
        shorten_loads()
        forked.start_server()  # before a probe pins this process to one core
        steps.measure = measure_here
    result = suites.run(suites.Options(suite="edge", baseline=sys.argv[1], facts=(60,), quick=True))
    sys.stdout.buffer.write(msgspec.json.encode(result))
