"""The command line of every Python process that Cortex starts."""

import sys


def build_python_command(*arguments: str, interpreter: str | None = None) -> list[str]:
    """Return a command that runs Python with these arguments, by default with this process's interpreter.

    `-P` keeps the working directory off the module path. Otherwise a `secrets.py` in the user's folder would run.
    """
    return [interpreter or sys.executable, "-P", *arguments]
