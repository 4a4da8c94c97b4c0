"""Private temporary folders. If a process is killed, the next one that needs such a folder removes its leftovers."""

import os
import shutil
import stat
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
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
    """Create an empty folder, and remove it on exit, though not in a forked child. Raises OSError."""
    remove_abandoned_folders()
    owner = os.getpid()
    folder = Path(tempfile.mkdtemp(prefix=_PREFIX))

    def remove(path: Path) -> None:
        if os.getpid() == owner:
            _remove_tree(path)

    with ExitStack() as stack:
        stack.callback(remove, folder)
        lock = stack.enter_context((folder / _LOCK_NAME).open("xb"))
        stack.enter_context(hold_lock(lock.fileno(), folder))
        content = folder / _CONTENT_NAME
        content.mkdir(0o700)
        # The lock file goes last, so that a half-removed folder is still recognised.
        stack.callback(remove, content)
        yield content


def _remove_tree(folder: Path) -> None:
    """Remove a folder as far as possible, even if a command left read-only entries in it."""
    shutil.rmtree(folder, ignore_errors=True)
    if folder.exists():
        # The clean-up of a `TemporaryDirectory` resets permissions.
        with suppress(OSError), tempfile.TemporaryDirectory(prefix=_PREFIX, ignore_cleanup_errors=True) as trash:
            folder.chmod(0o700)
            folder.rename(Path(trash, _CONTENT_NAME))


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
