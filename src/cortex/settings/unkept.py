"""The records of what must stay out of kept conversations: pauses, and the sessions of hooks with --no-keep.

A transcript shows neither, and may be read again later. So both leave empty files, which hold no text.
"""

import os
import time
from contextlib import suppress
from pathlib import Path

from cortex.base import ids


def record_pause(home: Path, began: float) -> None:
    """Record a pause that ends now. Raises OSError."""
    _touch(_locate_folder(home) / f"pause {began:.3f} {time.time():.3f}")


def list_pauses(home: Path, marker: Path) -> list[tuple[float, float]]:
    """Return the start and end of each pause, in Unix seconds. `marker` exists during one. Raises OSError."""
    pauses = []
    # A pause is recorded before its marker is removed, so reading in this order misses none.
    with suppress(FileNotFoundError):
        pauses.append((marker.stat().st_mtime, float("inf")))
    for path in _locate_folder(home).glob("pause * *"):
        _, began, ended = path.name.split(" ", 2)
        with suppress(ValueError):  # another program's file
            pauses.append((float(began), float(ended)))
    return pauses


def mark_session(home: Path, session_id: str) -> None:
    """Raises OSError."""
    if not is_marked(home, [session_id]):
        _touch(_locate_folder(home) / ids.uuid8(session_id))


def is_marked(home: Path, session_ids: list[str]) -> bool:
    return any(os.access(_locate_folder(home) / ids.uuid8(session_id), os.F_OK) for session_id in session_ids)


def _locate_folder(home: Path) -> Path:
    return home / "hooks" / "unkept"


def _touch(path: Path) -> None:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    path.touch(0o600)
