"""The `cortex` command of a page. It runs short commands as forks, because a real start takes most of their time."""

import os
import socket
import sys
from pathlib import Path

import forked
from cortex.__main__ import LONG_RUNNING, is_any_command

# The descriptor of the fork server's socket, and its name in /proc.
SERVER_VARIABLE = "MANUAL_FORK_SERVER"


def main() -> int:
    descriptor, name = os.environ[SERVER_VARIABLE].split()
    link = Path("/proc/self/fd", descriptor)
    is_inherited = link.exists() and str(link.readlink()) == name
    # A page sends signals to its long-running commands, so these must keep this process id.
    if not is_inherited or is_any_command(sys.argv[1:], LONG_RUNNING):
        script = Path(sys.executable).with_name("cortex")
        os.execv(script, [script, *sys.argv[1:]])
    server = socket.socket(fileno=int(descriptor))
    forked.start_server = lambda: server
    return forked.call([sys.executable, "-P", "-m", "cortex", *sys.argv[1:]])
