"""Background syncs that hooks start on a device. A hook never waits for one."""

import os
import time
from contextlib import suppress
from pathlib import Path

from cortex.base.system import file_lock, files
from cortex.errors import CortexError
from cortex.hooks.events import load_local_settings
from cortex.settings import Settings


def start_for_event(flags: dict[str, str], folder: Path, *, always: bool) -> None:
    with suppress(CortexError):  # invalid settings are reported by the hooks that read or save
        start_sync(load_local_settings(flags, folder), always=always)


def start_sync(settings: Settings, *, always: bool) -> None:
    """Start a sync unless another process is syncing. Without `always`, start at most one per `sync.seconds`."""
    if settings.url is not None or files.stat_or_none(settings.hub_file) is None:
        return
    stamp = settings.hub_folder / "hook.stamp"
    with suppress(FileNotFoundError):
        if not always and 0 <= time.time() - stamp.stat().st_mtime < settings.sync_seconds:
            return
    stamp.touch(0o600)
    handle = os.open(settings.hub_folder / "loop.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        with file_lock.try_lock(handle) as free:
            if not free:
                return
    finally:
        os.close(handle)
    from cortex.hooks.background import start_command  # slow to import

    start_command(settings.hub_folder, "--db", str(settings.db.absolute()), "hub", "sync")
