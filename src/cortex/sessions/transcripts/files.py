"""Finds the files of a session, which its client may have moved or split."""

import os
from fnmatch import fnmatch
from pathlib import Path

from cortex.base.system.files import read_start
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.clients.adapter import ListFolder, SessionPart

UNRECOGNIZED = "its format is not recognized"
_MARKER_BYTES_MAX = 16 << 10


def list_folder(folder: Path, pattern: str) -> list[Path]:
    """Return the entries of a folder whose names match. Raises OSError, unless the folder is missing."""
    try:
        names = os.listdir(folder)  # noqa: PTH208
    except FileNotFoundError, NotADirectoryError:
        return []
    return [folder / name for name in sorted(names) if pattern == "*" or fnmatch(name, pattern)]


def list_files(path: Path, list_entries: ListFolder = list_folder) -> list[SessionPart]:
    """List the files of a transcript's session, oldest first. Raises one of `lines.READ_ERRORS`."""
    listings = (adapter.list_files(path, list_entries) for adapter in ADAPTERS.values())
    return next(filter(None, listings), [SessionPart(path)])


def locate_transcript(path: Path) -> Path | None:
    """Return a transcript's present path, or None if it was deleted or never written. Raises OSError."""
    if path.is_file():
        return path
    return next(filter(None, (adapter.find_moved(path, list_folder) for adapter in ADAPTERS.values())), None)


def find_folder(path: Path) -> str:
    """Return the folder that a client records next to a transcript instead of in it, or "". Raises OSError."""
    markers = (adapter.locate_folder_marker(path) for adapter in ADAPTERS.values())
    marker = next((marker for marker in markers if marker and marker.is_file()), None)
    return os.fsdecode(read_start(marker, _MARKER_BYTES_MAX)).strip() if marker else ""
