"""Private temporary folders. If a process is killed, the next one that needs such a folder removes its leftovers."""

import os
import shutil
import stat
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cortex.base.system.file_lock import hold_lock, try_lock

_PREFIX = "cortex-scratch-"
_LOCK_NAME = "cortex-owner.lock"
# Short, since commands create sockets below it, whose paths have a length limit.
_CONTENT_NAME = "t"
# No command may run this long, so an older folder without a lock was left behind by a killed process.
_ABANDONED_SECONDS = 24 * 3600


@contextmanager
def make_temporary_folder() -> Iterator[Path]:
    """Create an empty folder, and remove it on exit. Raises OSError."""
    remove_abandoned_folders()
    with tempfile.TemporaryDirectory(prefix=_PREFIX, ignore_cleanup_errors=True) as name:
        content = Path(name, _CONTENT_NAME)
        with Path(name, _LOCK_NAME).open("xb") as lock, hold_lock(lock.fileno(), name):
            content.mkdir(0o700)
            try:
                yield content
            finally:
                # The lock file goes last, so that a half-removed folder is still recognised.
                shutil.rmtree(content, ignore_errors=True)


def remove_abandoned_folders() -> None:
    """Remove this user's temporary folders whose process has ended."""
    with suppress(OSError), os.scandir(tempfile.gettempdir()) as entries:
        for folder in [Path(entry) for entry in entries if entry.name.startswith(_PREFIX)]:
            with suppress(OSError):  # another process has just removed it
                if _is_abandoned(folder):
                    shutil.rmtree(folder / _CONTENT_NAME, ignore_errors=True)
                    shutil.rmtree(folder)


def _is_abandoned(folder: Path) -> bool:
    status = folder.lstat()
    if not stat.S_ISDIR(status.st_mode) or (sys.platform != "win32" and status.st_uid != os.geteuid()):
        return False
    # Until the content exists, the owner may be about to take its lock.
    if not ((folder / _CONTENT_NAME).exists() and (folder / _LOCK_NAME).exists()):
        return time.time() - status.st_mtime > _ABANDONED_SECONDS
    with (folder / _LOCK_NAME).open("r+b") as lock, try_lock(lock.fileno()) as is_free:
        return is_free
