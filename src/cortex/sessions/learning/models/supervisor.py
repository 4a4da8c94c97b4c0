"""The process between Cortex and a client. It passes the prompt on, and kills the client if Cortex ends.

Standard input is a pipe that Cortex keeps open after the prompt. The system closes it even if Cortex is killed.
"""

import os
import subprocess
import sys
import threading

from cortex.base.system.child_main import read_frame
from cortex.base.system.child_process import kill_process_group

# The exit code that shells use for a program that cannot be started.
CANNOT_START = 127


def _end_with_parent() -> None:
    os.read(0, 1)
    kill_process_group(os.getpid())


def main() -> int:
    prompt = read_frame(sys.stdin.buffer)
    threading.Thread(target=_end_with_parent, daemon=True).start()
    try:
        return subprocess.run(sys.argv[2:], cwd=sys.argv[1], input=prompt, check=False).returncode  # noqa: S603 - no shell
    except OSError:
        return CANNOT_START


if __name__ == "__main__":
    sys.exit(main())
