"""A launcher that runs the real resident process on the replay's clock.

python -m cortex.bench.sessions.resident_launcher CLOCK ARGUMENT...

The file CLOCK holds the shift in seconds. The replay changes it before each event.
"""

import mmap
import runpy
import struct
import sys
import time
from pathlib import Path

SHIFT = struct.Struct("q")


def map_clock(path: Path) -> mmap.mmap:
    with path.open("r+b") as file:
        return mmap.mmap(file.fileno(), SHIFT.size)


def _follow_clock(clock: mmap.mmap) -> None:
    real_time_ns = time.time_ns
    time.time_ns = lambda: real_time_ns() + SHIFT.unpack_from(clock)[0] * 1_000_000_000
    time.time = lambda: time.time_ns() / 1e9


if __name__ == "__main__":
    _follow_clock(map_clock(Path(sys.argv.pop(1))))
    runpy.run_module("cortex.cli.resident", run_name="__main__")
