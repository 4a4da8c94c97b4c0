"""The hooks' part on a device that syncs with a hub. A hook never waits for a sync."""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cortex.base.system import file_lock
from cortex.base.system.files import stat_or_none
from cortex.errors import CortexError
from cortex.hooks.events import load_local_settings
from cortex.settings import Settings, project_detection

if TYPE_CHECKING:
    from cortex.hooks.recall_from_file import HookFiles


def start_for_event(flags: dict[str, str], folder: Path, *, always: bool) -> None:
    with suppress(CortexError):  # invalid settings are reported by the hooks that read or save
        start_sync(load_local_settings(flags, folder), always=always)


def start_sync(settings: Settings, *, always: bool) -> None:
    """Start a sync unless another process is syncing. Without `always`, start at most one per `sync.seconds`."""
    if settings.url is not None or stat_or_none(settings.hub_file) is None:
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


def will_share_new_project(files: HookFiles, project: str) -> bool:
    """Check whether a session's episode would be the first fact that this device shares in a project."""
    if not files.settings.has_hub_file:
        return False
    with files.read_shared() as tx:
        if tx is None:
            return False
        from cortex.memory.projects import first_share, private_record  # only a device needs them

        record = private_record.read_record(files.settings) or private_record.PrivateRecord()
        if record.keeps_episodes or (project == project_detection.USER and record.keeps_user):
            return False
        return not first_share.is_shared(tx, project)
