"""Measuring the age of a lease across processes and restarts, whatever happens to the wall clock."""

import time
from functools import cache
from pathlib import Path
from typing import NamedTuple


class ClockReading(NamedTuple):
    """The seconds since the machine started and since the epoch. `boot` names that start, where the system does."""

    boot: str
    uptime: float
    wall_time: float

    def seconds_since(self, earlier: "ClockReading") -> float:
        """The wall clock counts only across a restart, and then for no less than the uptime."""
        if self.boot == earlier.boot and self.uptime >= earlier.uptime:
            return self.uptime - earlier.uptime
        return max(self.uptime, self.wall_time - earlier.wall_time)


def read_clock() -> ClockReading:
    """Now. Unlike `time.monotonic` on Linux and macOS, these clocks go on while the machine sleeps."""
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return ClockReading(_read_boot_id(), time.monotonic() if clock is None else time.clock_gettime(clock), time.time())


@cache
def _read_boot_id() -> str:
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return ""
