"""The pager for long output. The thin client uses it too, so it imports little."""

import os
from collections.abc import Mapping

_SCREENS_MIN = 2


def run_pager(data: bytes) -> bool:
    """Show output that fills two screens in $PAGER or `less`. Return False if the caller must print it."""
    try:
        columns, rows = os.get_terminal_size(1)
    except OSError:
        return False
    lines = data.decode(errors="replace").splitlines()
    wrapped_rows = sum(max(len(line) - 1, 0) // max(columns, 1) + 1 for line in lines)
    if not 0 < rows * _SCREENS_MIN <= wrapped_rows or not os.isatty(0) or not (command := find_pager(os.environ)):
        return False
    import signal  # short output needs neither module
    import subprocess

    # Ctrl-C belongs to the pager. Exiting first would leave it running on the shell's terminal.
    handler = signal.signal(signal.SIGINT, lambda *_: None)
    try:
        pager = subprocess.run(command, shell=True, input=data, env={"LESS": "FRX", **os.environ}, check=False)  # noqa: S602  # nosec B602
    finally:
        signal.signal(signal.SIGINT, handler)
    return pager.returncode <= 0


def find_pager(environment: Mapping[str, str]) -> str:
    """Return the pager's command, or an empty string if there is none or the terminal cannot show one."""
    if environment.get("TERM", "dumb") == "dumb":
        return ""
    if "PAGER" in environment:
        return environment["PAGER"].strip()
    import shutil  # slow to import

    # Windows would also search the working directory.
    return "less" if os.name != "nt" and shutil.which("less", path=environment.get("PATH")) else ""
