"""The names of this machine and its user, and the cores and memory that this process uses."""

import os
import re
import sys

from cortex.base import limits
from cortex.base.system.invocation import ENVIRON

# The variables that name the user, in the order in which `getpass` reads them.
USER_VARIABLES = ("LOGNAME", "USER", "LNAME", "USERNAME")

# The `mallopt` parameters, from glibc's malloc.h.
_M_ARENA_MAX = -8
_M_MMAP_THRESHOLD = -3
_LARGE_BLOCK_BYTES = 256 << 10


def get_machine_name() -> str:
    """Return the host name without its domain, which changes from one network to the next."""
    if sys.platform == "win32":
        return os.environ.get("COMPUTERNAME", "").partition(".")[0]
    return os.uname().nodename.partition(".")[0]


def build_local_agent_name(client: str) -> str:
    plain = re.sub(r"[^A-Za-z0-9_-]+", "-", get_machine_name()).strip("-")
    return f"{client}@{plain}"[: limits.AGENT_CHARS_MAX] if plain else client


def get_user_name() -> str:
    if name := next(filter(None, map(ENVIRON.get, USER_VARIABLES)), None):
        return name
    import getpass  # imported late: hooks call this, and a variable is usually set

    try:
        return getpass.getuser()
    except OSError, KeyError:
        return "unknown"  # containers may run under a user id that has no name


def count_cores() -> int:
    """Return the number of cores that this process may use. A container's CPU quota does not lower it."""
    return os.process_cpu_count() or 1


def save_memory(*, small: bool = False) -> None:
    """Limit glibc's malloc arenas to one per core. Call this before any thread starts.

    By default each thread gets its own arena and keeps what is freed there, which costs 20 MiB in a busy server. On a
    `small` device all threads share one arena, and large blocks return to the system as soon as they are freed.
    """
    import ctypes  # slow to import

    if sys.platform == "linux" and (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(_M_ARENA_MAX, 1 if small else count_cores())
        if small:
            mallopt(_M_MMAP_THRESHOLD, _LARGE_BLOCK_BYTES)
