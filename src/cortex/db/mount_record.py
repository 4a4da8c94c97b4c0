"""The file of a mount lock, which names the side that has a database open."""

import os
import stat
import sys
from contextlib import suppress
from typing import NamedTuple

from cortex.base.system import file_lock, folder_identity, machine
from cortex.base.system.files import BINARY
from cortex.errors import Unavailable

SUFFIX = ".mount-lock"
# The side of every process that reaches the file on a local disk, even after a reboot or from a new container.
DISK = "disk"
_SUSPENDED_WAIT_SECONDS = 2

# The file has a fixed size, so that a cached size is never wrong: one byte for the knock, the answer, then the owner.
_KNOCK = b"?"
_ANSWER = slice(1, 128)
_OWNER = slice(128, 256)


class MountSide(NamedTuple):
    """The system and the device through which a process reaches a file."""

    system: str
    device: str

    def shares_locks(self, other: MountSide) -> bool:
        if self.system == other.system == DISK:
            return True
        is_same_system = self.system == other.system or folder_identity.UNKNOWN in (self.system, other.system)
        return is_same_system and self.device == other.device


class LockRecord(NamedTuple):
    """The content of a lock file. `owner` is a side and a random token, and is empty while the file is new."""

    has_knock: bool
    answer: bytes
    owner: bytes

    def is_from(self, side: MountSide) -> bool:
        words = self.owner.decode(errors="replace").split()
        return len(words) == 3 and side.shares_locks(MountSide(words[0], words[1]))


def read_record(path: str) -> LockRecord:
    handle = os.open(path, os.O_RDONLY | BINARY)
    try:
        return _parse_record(os.read(handle, _OWNER.stop))
    finally:
        os.close(handle)


def read_open_record(handle: int) -> LockRecord:
    if sys.platform == "win32":
        raise OSError("Windows cannot read at an offset")
    return _parse_record(os.pread(handle, _OWNER.stop, 0))


def _parse_record(content: bytes) -> LockRecord:
    return LockRecord(content.startswith(_KNOCK), content[_ANSWER].strip(b" \0"), content[_OWNER].strip(b" \0"))


def write_owner(handle: int, name: str) -> bytes:
    """Write a new record, and return its owner."""
    owner = f"{name} {os.urandom(8).hex()}".encode()
    os.lseek(handle, 0, os.SEEK_SET)
    os.write(handle, owner.rjust(_OWNER.stop))
    return owner


def write_knock(path: str) -> None:
    _write_start(path, _KNOCK)


def write_answer(path: str) -> None:
    """Clear the knock, and name this process. A token makes each answer differ from the one before."""
    answer = f" {os.urandom(4).hex()} process {os.getpid()} on {machine.get_machine_name()}".encode()
    _write_start(path, answer.ljust(_ANSWER.stop)[: _ANSWER.stop])


def _write_start(path: str, content: bytes) -> None:
    # Closing the file sends the change to a file server.
    handle = os.open(path, os.O_WRONLY | BINARY)
    try:
        os.write(handle, content)
    finally:
        os.close(handle)


def copy_access(handle: int, status: os.stat_result) -> None:
    """Give a new file the mode and owner of a database, as SQLite does, so that all of its users can open it."""
    if sys.platform == "win32":
        return
    with suppress(OSError):  # Many shared folders have fixed modes and owners.
        if stat.S_IMODE(status.st_mode) != 0o600:
            os.fchmod(handle, stat.S_IMODE(status.st_mode))
        if (status.st_uid, status.st_gid) != (os.geteuid(), os.getegid()):
            os.fchown(handle, status.st_uid if os.geteuid() == 0 else -1, status.st_gid)


def refuse_suspended(handle: int, database: str) -> None:
    """Refuse while a process of this side that lost the lock is alive.

    FUSE knows files by their names. It would share that process's cached pages and locks with the new files, and so
    also shows its share on a new lock file.
    """
    try:
        with suppress(OSError), file_lock.hold_lock(handle, database, seconds=_SUSPENDED_WAIT_SECONDS):
            pass
    except Unavailable:
        raise Unavailable(
            f"cannot open {database}: another system took it over, and a process here still has the old file open",
            "end that process, which may be suspended",
        ) from None


def make_sharing_error(database: str, holder: str = "another process") -> Unavailable:
    return Unavailable(
        f"cannot open {database}: {holder} has it open through another mount, and the two share no file locks",
        "on that side, close the AI tool or server that runs it, or run `cortex stop`; to use both sides at once, give"
        " each its own ~/.cortex, then run `cortex serve` on one and `cortex connect` on the other",
        reason="other_mount",
    )
