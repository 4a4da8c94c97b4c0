"""The pager for long output. The thin client uses it too, so it imports little."""

import os


def run_pager(data: bytes) -> bool:
    """Show output that is taller than the terminal in $PAGER or `less`. Return False if the caller must print it."""
    try:
        rows = os.get_terminal_size(1).lines
    except OSError:
        return False
    if not 0 < rows <= data.count(b"\n") or not os.isatty(0) or os.environ.get("TERM", "dumb") == "dumb":
        return False
    import signal  # short output needs neither module
    import subprocess

    command = os.environ.get("PAGER", "less").strip()
    if not command or not ("PAGER" in os.environ or _has_less()):
        return False
    # Ctrl-C belongs to the pager. Exiting first would leave it running on the shell's terminal.
    handler = signal.signal(signal.SIGINT, lambda *_: None)
    try:
        pager = subprocess.run(command, shell=True, input=data, env={"LESS": "FRX", **os.environ}, check=False)  # noqa: S602  # nosec B602
    finally:
        signal.signal(signal.SIGINT, handler)
    return pager.returncode <= 0


def _has_less() -> bool:
    import shutil  # slow to import

    return os.name != "nt" and shutil.which("less") is not None  # Windows would also search the working directory
