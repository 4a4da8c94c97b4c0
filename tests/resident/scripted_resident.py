"""The resident process with a short idle time, or one that is killed at a chosen step of its first command.

The arguments are the home, and the idle seconds or the step.
"""

import os
import signal
import sys

from cortex.cli.resident import server
from cortex.cli.resident.forwarded import ForwardedInvocation
from cortex.cli.resident.installed_files import InstalledFiles
from cortex.db.writer import Writer

# The class and method before whose call the process dies.
STEPS = {
    "before accepting": (ForwardedInvocation, "accept"),
    "before writing": (Writer, "submit"),
    "before answering": (ForwardedInvocation, "finish"),
}

if __name__ == "__main__":
    script = sys.argv.pop()
    if script in STEPS:
        setattr(*STEPS[script], lambda *_: os.kill(os.getpid(), signal.SIGKILL))
    server.main(InstalledFiles(), 120 if script in STEPS else float(script))
