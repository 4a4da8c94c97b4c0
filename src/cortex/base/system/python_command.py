"""The command line of every Python process that Cortex starts."""

import sys

# `-E` also ignores PYTHONPATH and PYTHONHOME, and `-I` the user's site folder too.
ISOLATION_FLAGS = ("-P", "-EP", "-I")


def build_python_command(*arguments: str, interpreter: str | None = None, flag: str | None = None) -> list[str]:
    """Return a command that runs Python with these arguments, by default with this process's interpreter.

    `-P` keeps the working directory off the module path. Otherwise a `secrets.py` in the user's folder would run.
    `flag` can be a stricter one of `ISOLATION_FLAGS`. By default, the new process is as isolated as this one.
    """
    if flag is None and sys.flags.ignore_environment:
        flag = "-I" if sys.flags.isolated else "-EP"
    return [interpreter or sys.executable, flag or "-P", *arguments]
