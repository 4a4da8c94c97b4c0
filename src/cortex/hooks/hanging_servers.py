"""The record of the servers that kept a hook waiting. It is one empty file for each, so all sessions share it.

The server is the one in the settings, unless `url` names an embedder.
"""

import os
import time
from contextlib import suppress
from pathlib import Path

from cortex.base import ids
from cortex.base.system import file_lock
from cortex.hooks import folders
from cortex.settings import Settings

# After a server has kept a hook waiting, no hook asks it for this long.
HOOK_SERVER_PAUSE_SECONDS = 60


def is_hanging(settings: Settings) -> bool:
    return os.access(_locate_record(settings), os.F_OK)


def claim_attempt(settings: Settings, url: str | None = None) -> bool:
    """Check whether this hook may ask the server. When a pause ends, only one of several concurrent hooks may."""
    path = _locate_record(settings, url)
    try:
        with path.open("r+b") as file, file_lock.try_lock(file.fileno()) as is_locked:
            if not is_locked or abs(time.time() - path.stat().st_mtime) < HOOK_SERVER_PAUSE_SECONDS:
                return False
            path.touch()
    except OSError:  # there is no record
        return True
    return True


def record_hang(settings: Settings, url: str | None = None) -> None:
    with suppress(OSError):  # on a full disk, the hook must still reply
        folders.make_folder(settings.home, "hanging")
        _locate_record(settings, url).touch(0o600)


def clear_hang(settings: Settings, url: str | None = None) -> None:
    with suppress(OSError):
        _locate_record(settings, url).unlink()


def _locate_record(settings: Settings, url: str | None = None) -> Path:
    return settings.home / "hooks" / "hanging" / ids.uuid8((url or settings.place.name).rstrip("/"))
