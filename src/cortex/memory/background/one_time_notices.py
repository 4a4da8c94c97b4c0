"""Notices about missing components. Each is shown once rather than with every response."""

from pathlib import Path

from cortex.base.system import files

_FILE = "notices.txt"
_BYTES_MAX = 4 << 10


def claim_notice(home: Path, notice: str) -> bool:
    """Record a notice as shown. Return True if no process with this home folder has shown it before.

    If the record cannot be written, the notice is shown again next time.
    """
    path = home / _FILE
    try:
        known = path.read_text(encoding="utf-8").splitlines() if path.stat().st_size <= _BYTES_MAX else []
    except OSError, UnicodeDecodeError:
        known = []
    line = " ".join(notice.split())
    if line in known:
        return False
    try:
        home.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace_atomically(path, "".join(f"{one}\n" for one in [*known, line]).encode())
    except OSError:
        pass
    return True


def forget(home: Path) -> None:
    try:
        (home / _FILE).unlink(missing_ok=True)
    except OSError:
        pass  # the only effect is that a notice is not repeated
