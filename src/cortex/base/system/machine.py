"""The machine that we are on: what it and who works at it are called, and what this process may use of it."""

import getpass
import os
import re
import sys

from cortex.base import limits
from cortex.base.system.invocation import ENVIRON

# The variables that name the user, in the order in which `getpass` reads them.
USER_VARIABLES = ("LOGNAME", "USER", "LNAME", "USERNAME")

# The numbers of `M_ARENA_MAX` and `M_MMAP_THRESHOLD` in glibc's malloc.h.
_ARENAS_MAX = -8
_MAP_FROM = -3
_LARGE_BLOCK_BYTES = 256 << 10


def machine_name() -> str:
    """What the machine is called, without a domain: some networks give it one, and others none."""
    called = os.environ.get("COMPUTERNAME", "") if os.name == "nt" else os.uname().nodename
    return called.partition(".")[0]


def name_agent_here(client: str) -> str:
    """The name of a client's agent on this machine: `claude-code@laptop`."""
    plain = re.sub(r"[^A-Za-z0-9_-]+", "-", machine_name()).strip("-")
    return f"{client}@{plain}"[: limits.AGENT_CHARS_MAX] if plain else client


def user_name() -> str:
    """Whom this process works for."""
    try:
        return next(filter(None, map(ENVIRON.get, USER_VARIABLES)), None) or getpass.getuser()
    except (OSError, KeyError):
        return "unknown"  # containers may run under a number that has no name


def cores() -> int:
    """How many cores this process may run on, where the system tells; else how many there are."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def save_memory(*, small: bool = False) -> None:
    """Let threads take their memory from as many places as there are cores. To be called before there are any threads.

    glibc gives each thread a place of its own, and what is freed there stays with it: 20 MiB in a busy node.
    On a `small` device all threads share one, and large blocks go back to the system as soon as they are freed.
    """
    import ctypes  # no other process waits for it to be imported

    if sys.platform == "linux" and (choose := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        choose(_ARENAS_MAX, 1 if small else cores())
        if small:
            choose(_MAP_FROM, _LARGE_BLOCK_BYTES)
