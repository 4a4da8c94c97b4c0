"""Taking a database over from a side that no longer answers.

A crashed process and a suspended one look the same from another system, and a suspended one may continue in the middle
of a write. The database and its log are therefore replaced with copies, so that the write reaches only the old files.
"""

import glob
import os
import shutil
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from cortex.base.system import file_lock, files, folder_identity
from cortex.db import mount_record
from cortex.db.mount_record import LockRecord, MountSide
from cortex.errors import Unavailable

# The time for a process that has just joined the old side to see the change, and for cached file sizes to expire.
SETTLE_SECONDS = 1.2
# How long to wait for another process of this side that is copying the database.
COPY_SECONDS_MAX = 30
_POLL_SECONDS = 0.05


def take_over(database: str, silent: LockRecord, side: MountSide) -> None:
    """Give the lock file to `side`, unless it has changed since it was read as `silent`."""
    path = database + mount_record.SUFFIX
    with Path(path).open("r+b", buffering=0) as file, ExitStack() as stack:
        if not silent.owner:
            mount_record.refuse_suspended(file.fileno(), database)
        # Another process of this side may be taking over. It ends with a share of the lock, so watch the owner too.
        deadline = time.monotonic() + COPY_SECONDS_MAX
        while not stack.enter_context(file_lock.try_lock(file.fileno())):
            if mount_record.read_record(path).is_from(side):
                return
            if time.monotonic() > deadline:
                raise mount_record.make_sharing_error(database)
            time.sleep(_POLL_SECONDS)
        current = mount_record.read_record(path)
        if (current.owner, current.answer) != (silent.owner, silent.answer):
            return
        # A process opens the database only after it has written its owner.
        if silent.owner:
            # This owner belongs to no side. If this process dies, the next one therefore starts the takeover again.
            owner = mount_record.write_owner(file.fileno(), "takeover")
            os.fsync(file.fileno())
            time.sleep(SETTLE_SECONDS)
            _refuse_rival(database, owner)
            _replace_with_copies(database, owner)
        mount_record.write_owner(file.fileno(), " ".join(side))


def _replace_with_copies(database: str, owner: bytes) -> None:
    paths = [path for path in (Path(database), Path(f"{database}-wal")) if path.exists()]
    stamps = _read_stamps(paths)
    try:
        with ExitStack() as replacements:
            for path in paths:
                # Remove the copies of an interrupted takeover. If that was only suspended, it cannot install them.
                for unfinished in path.parent.glob(glob.escape(f".{path.name}{files.UNFINISHED}") + "*"):
                    files.remove_file(unfinished)
                copy = replacements.enter_context(files.replace_file(path, lambda: _refuse_rival(database, owner)))
                with path.open("rb") as original:
                    mount_record.copy_access(copy.fileno(), os.fstat(original.fileno()))
                    shutil.copyfileobj(original, copy)
            if _read_stamps(paths) != stamps:
                raise mount_record.make_sharing_error(database)
        files.remove_file(Path(f"{database}-shm"))
    except OSError as error:
        raise Unavailable(
            f"cannot take over {database} from a system that stopped responding: copying it failed ({error.strerror})",
            f"fix that, or end its processes on the other system and delete {database}{mount_record.SUFFIX}",
        ) from error


def _read_stamps(paths: list[Path]) -> list[tuple[int, int]]:
    stamps = []
    for path in paths:
        folder_identity.refresh_status(str(path))
        status = path.stat()
        stamps.append((status.st_size, status.st_mtime_ns))
    return stamps


def _refuse_rival(database: str, owner: bytes) -> None:
    with suppress(FileNotFoundError):
        if mount_record.read_record(database + mount_record.SUFFIX).owner == owner:
            return
    raise mount_record.make_sharing_error(database)
