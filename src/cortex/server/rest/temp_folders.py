"""Private folders for the files of requests, and what is done with those that a killed process left."""

import os
import shutil
import stat
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cortex.base.system.file_lock import locked, try_lock
from cortex.errors import Unavailable

# How old a folder without a user has to be, since a new one has a moment without its lock.
LEFT_FOLDER_SECONDS = 60

_PREFIX = "cortex-files-"
# Windows opens no folders, so that nobody could tell there which are in use.
_LOCKS = os.name == "posix"


@contextmanager
def private_folder() -> Iterator[Path]:
    """A folder that nobody else can enter, removed when the block ends. Its lock says that it is in use."""
    try:
        folder = Path(tempfile.mkdtemp(prefix=_PREFIX))
    except OSError as error:
        raise Unavailable(f"the node cannot keep files now ({error.strerror})", "see to its TMPDIR") from None
    try:
        if _LOCKS:
            with _opened(folder) as handle, locked(handle, folder):
                yield folder
        else:
            yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def remove_leftovers() -> None:
    """Remove the folders that processes of this user left when they were killed."""
    if not _LOCKS:
        return
    for found in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*"):
        # One that was made just now may have no lock yet. Others may be gone, or not ours to open.
        with suppress(OSError):
            at = found.lstat()
            old = time.time() - at.st_mtime > LEFT_FOLDER_SECONDS
            if old and stat.S_ISDIR(at.st_mode) and at.st_uid == os.getuid():
                with _opened(found) as handle, try_lock(handle) as left:
                    if left:
                        shutil.rmtree(found, ignore_errors=True)


@contextmanager
def _opened(folder: Path) -> Iterator[int]:
    handle = os.open(folder, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        yield handle
    finally:
        os.close(handle)
