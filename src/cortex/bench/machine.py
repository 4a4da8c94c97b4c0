"""A description of the benchmark machine, including its current CPU speed and disk sync time."""

import os
import platform
import time
from pathlib import Path

import apsw

from cortex.base.system import machine
from cortex.base.version import __version__
from cortex.bench import figures
from cortex.bench.figures import Figure, Machine

_BLOCK_BYTES = 4_096
_BLOCKS = 256
_TURNS = 1_000_000


def describe(folder: Path, *, quick: bool) -> Machine:
    return Machine(
        cortex=__version__,
        python=platform.python_version(),
        sqlite=apsw.sqlite_lib_version(),
        system=f"{platform.system()} {platform.machine()}",
        cpus=machine.count_cores(),
        sync=_time_disk_sync(folder / "sync", 10 if quick else 200),
        loop=_time_python_loop(2 if quick else 10),
    )


def _time_python_loop(count: int) -> Figure:
    walls = []
    for _ in range(count):
        started = time.perf_counter()
        sum(number * number for number in range(_TURNS))
        walls.append((time.perf_counter() - started) * 1e3)
    return figures.make_figure("a million turns of a Python loop", "ms", walls)


def _time_disk_sync(path: Path, count: int) -> Figure:
    """Time overwriting and syncing one block of a file, as SQLite does when it reuses its WAL."""
    # macOS and Windows have no fdatasync, so SQLite uses fsync there.
    sync = getattr(os, "fdatasync", os.fsync)
    walls = []
    with path.open("w+b", buffering=0) as file:
        file.write(bytes(_BLOCK_BYTES * _BLOCKS))
        os.fsync(file.fileno())
        for number in range(count):
            file.seek(_BLOCK_BYTES * (number % _BLOCKS))
            started = time.perf_counter()
            file.write(os.urandom(_BLOCK_BYTES))
            sync(file.fileno())
            walls.append((time.perf_counter() - started) * 1e3)
    path.unlink()
    return figures.make_figure(f"one {sync.__name__} of 4 KiB", "ms", walls)
