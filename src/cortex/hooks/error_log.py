"""The log of hook errors. Clients do not show these errors, so `cortex doctor` reports them."""

import os
from contextlib import suppress
from pathlib import Path

from cortex.base import times
from cortex.hooks import folders

HOOK_TROUBLE_BYTES_MAX = 64 << 10
HOOK_TROUBLE_CHARS = 500

_NAME = "trouble.log"


def locate_log(home: Path) -> Path:
    return home / "hooks" / _NAME


def write_line(home: Path, message: str) -> None:
    """Append a line, dropping the oldest lines if the log is too long. Write errors are ignored."""
    path = locate_log(home)
    line = f"{times.now()} {' '.join(message.split())}"[:HOOK_TROUBLE_CHARS]
    with suppress(OSError):
        folders.make_folder(home)
        _shorten(path)
        handle = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        try:
            os.write(handle, line.encode("utf-8", "backslashreplace") + b"\n")
        finally:
            os.close(handle)


def read_lines(home: Path) -> list[str]:
    try:
        return locate_log(home).read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return []


def _shorten(path: Path) -> None:
    if path.exists() and path.stat().st_size > HOOK_TROUBLE_BYTES_MAX:
        # A line that another hook writes at the same moment may be lost, which is harmless.
        newest = path.read_bytes()[-HOOK_TROUBLE_BYTES_MAX // 2 :]
        path.write_bytes(newest.partition(b"\n")[2])
