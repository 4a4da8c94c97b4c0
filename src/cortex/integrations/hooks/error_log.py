"""What went wrong in hooks. Hosts show it to nobody, so it is written down for `cortex doctor`."""

import os
from contextlib import suppress
from pathlib import Path

from cortex.base import times
from cortex.integrations.hooks import folders

HOOK_TROUBLE_BYTES_MAX = 64 << 10
HOOK_TROUBLE_CHARS = 500

_NAME = "trouble.log"


def log_path(home: Path) -> Path:
    """Where it is written down."""
    return home / "hooks" / _NAME


def write_line(home: Path, told: str) -> None:
    """Write a line down. Of a long file only the newest lines stay. Where nothing can be written, nothing is."""
    path = log_path(home)
    line = f"{times.now()} {' '.join(told.split())}"[:HOOK_TROUBLE_CHARS]
    with suppress(OSError):
        folders.make_folder(home)
        _shorten(path)
        handle = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        try:
            os.write(handle, line.encode("utf-8", "backslashreplace") + b"\n")
        finally:
            os.close(handle)


def read_lines(home: Path) -> list[str]:
    """What was written down, the latest last; nothing where all went well."""
    try:
        return log_path(home).read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return []


def _shorten(path: Path) -> None:
    if path.exists() and path.stat().st_size > HOOK_TROUBLE_BYTES_MAX:
        # Another hook may write at the same moment: then a line of it is lost, which does no harm.
        newest = path.read_bytes()[-HOOK_TROUBLE_BYTES_MAX // 2 :]
        path.write_bytes(newest.partition(b"\n")[2])
