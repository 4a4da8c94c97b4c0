"""The machine that figures hold for, how fast it is now, and how fast its disk makes a write durable."""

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
    """The machine, with the disk that `folder` is on."""
    return Machine(
        cortex=__version__,
        python=platform.python_version(),
        sqlite=apsw.sqlite_lib_version(),
        system=f"{platform.system()} {platform.machine()}",
        cpus=machine.cores(),
        sync=_sync(folder / "sync", 10 if quick else 200),
        loop=_loop(2 if quick else 10),
    )


def _loop(count: int) -> Figure:
    """What the processor does for plain Python now."""
    walls = []
    for _ in range(count):
        started = time.perf_counter()
        sum(number * number for number in range(_TURNS))
        walls.append((time.perf_counter() - started) * 1e3)
    return figures.measured("a million turns of a Python loop", "ms", walls)


def _sync(path: Path, count: int) -> Figure:
    """Overwriting a block of a file and syncing it: what SQLite's log does in its second round."""
    # Where there is no fdatasync (macOS, Windows), SQLite calls what fsync is there.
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
    return figures.measured(f"one {sync.__name__} of 4 KiB", "ms", walls)
