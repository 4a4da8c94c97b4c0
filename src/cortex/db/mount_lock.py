"""A lock file that lets only one side at a time open a database.

A side is a group of processes that share SQLite's locks and memory. A host and a container behind a shared folder are
two sides, and would overwrite each other's commits. DESIGN.md explains the protocol.
"""

import os
import stat
import sys
import threading
import time
from contextlib import ExitStack, suppress
from functools import lru_cache
from pathlib import Path

from cortex.base.ids import compute_sha256
from cortex.base.system import folder_identity, forks
from cortex.base.system.files import BINARY, stat_or_none
from cortex.db.mount_record import (
    DISK,
    SUFFIX,
    LockRecord,
    MountSide,
    copy_access,
    make_sharing_error,
    read_open_record,
    read_record,
    refuse_suspended,
    write_answer,
    write_knock,
    write_owner,
)
from cortex.errors import Unavailable

if sys.platform != "win32":
    import fcntl

# How often a process that has a database open looks for a knock from another side.
ANSWER_SECONDS = 0.5
# A side that does not answer a knock within this time has crashed or is suspended.
SILENCE_SECONDS = 5
# How long to retry a lock file that other processes keep creating or removing.
RETRY_SECONDS = 2 * SILENCE_SECONDS

_RETRY_PAUSE_SECONDS = 0.002
_KNOCK_PAUSE_SECONDS = 0.02
_PATHS_CACHED_MAX = 256


class MountLock:
    """One connection's share of the lock."""

    def __init__(self, database: str, handle: int, owner: bytes, side: MountSide) -> None:
        self.database = database
        self.path = database + SUFFIX
        self._handle = handle
        self._owner = owner
        self._is_on_disk = side.system == DISK
        self._pid = os.getpid()

    def is_lost(self) -> bool:
        return self._explain_loss() is not None

    def refuse_lost(self) -> None:
        if (cause := self._explain_loss()) is not None:
            raise Unavailable(
                f"cannot use {self.database}: {cause}",
                "restart this process, then check whether its last change was saved",
            )

    def answer_knock(self) -> None:
        with suppress(OSError):  # The next round tries again.
            record = self._read()
            if record.has_knock and record.owner == self._owner:
                write_answer(self.path)

    def release(self) -> None:
        """Give up this share, and remove the file if it was the last one. Call this after closing the connection."""
        if self._pid != os.getpid():
            return  # A forked child would release its parent's share.
        _RESPONDER.remove(self)
        try:
            with suppress(OSError):  # The file stays, as after a crash.
                self._remove_if_last()
        finally:
            if sys.platform != "win32":
                _close_locked(self._handle)

    def _remove_if_last(self) -> None:
        if sys.platform == "win32":
            os.close(self._handle)  # Windows refuses to remove the file while another process has it open.
        else:
            fcntl.flock(self._handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if read_record(self.path).owner == self._owner:
            os.unlink(self.path)  # noqa: PTH108 - this runs for every connection

    def _explain_loss(self) -> str | None:
        try:
            if self._read().owner != self._owner:
                return "another system took over while this process did not respond"
        except FileNotFoundError:
            if os.access(self.database, os.F_OK):  # Otherwise the whole folder was moved or deleted.
                return "its lock file was deleted, or another system took over while this process did not respond"
        except OSError as error:
            return f"its lock file cannot be read ({error.strerror})"
        return None

    def _read(self) -> LockRecord:
        if sys.platform != "win32" and self._is_on_disk and os.fstat(self._handle).st_nlink:
            return read_open_record(self._handle)
        return read_record(self.path)  # On a shared file system, only opening a file clears its cached pages.


class _Responder:
    """The thread that answers knocks for as long as this process holds any lock."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._locks: set[MountLock] = set()
        # The garbage collector can close a connection, and so call `remove`, in the middle of either method.
        self._changing = threading.RLock()
        self._running: tuple[threading.Thread, threading.Lock] | None = None

    def add(self, lock: MountLock) -> None:
        with self._changing:
            self._locks.add(lock)
            if self._running is None:
                keep_running = threading.Lock()
                keep_running.acquire()
                thread = threading.Thread(target=self._run, args=(keep_running,), name="cortex-mount-lock", daemon=True)
                thread.start()
                self._running = thread, keep_running

    def remove(self, lock: MountLock) -> None:
        with self._changing:
            self._locks.discard(lock)
            if self._locks or self._running is None:
                return
            thread, keep_running = self._running
            self._running = None
        keep_running.release()
        if thread is not threading.current_thread() and not sys.is_finalizing():
            thread.join(ANSWER_SECONDS)

    def _run(self, keep_running: threading.Lock) -> None:
        while not keep_running.acquire(timeout=ANSWER_SECONDS):
            for lock in self._locks.copy():
                lock.answer_knock()


_RESPONDER = _Responder()
forks.call_in_child(_RESPONDER.reset)


def acquire(path: Path) -> MountLock:
    """Take a share of a database's lock, before opening it.

    Raises Unavailable if another side has the database open, and OSError if the lock file cannot be used.
    """
    database = os.path.realpath(path) if path.is_symlink() else str(path.absolute())
    lock = _create_or_join(database)
    _RESPONDER.add(lock)
    return lock


def refuse_file_mount(path: Path) -> None:
    """Refuse a writable database that is itself a mount point. Each side would have its own log and lock file."""
    status = stat_or_none(path)
    if status is None or not stat.S_ISREG(status.st_mode):
        return
    if _find_mount(str(path.absolute()), status.st_dev).is_point and os.access(path, os.W_OK):
        raise Unavailable(
            f"cannot open {path}: the file is mounted without its folder, so recent changes would be stored elsewhere",
            "mount the folder that contains it",
        )


def _create_or_join(database: str) -> MountLock:
    status = os.stat(database)  # noqa: PTH116 - this runs for every connection
    side = _identify_side(database, status.st_dev)
    deadline = time.monotonic() + RETRY_SECONDS
    while time.monotonic() < deadline:
        with suppress(FileExistsError):
            return _create(database, side, status)
        with suppress(FileNotFoundError, BlockingIOError):  # The last holder is removing the file.
            if lock := _join(database, side):
                return lock
        time.sleep(_RETRY_PAUSE_SECONDS)
    raise make_sharing_error(database)


def _create(database: str, side: MountSide, status: os.stat_result) -> MountLock:
    path = database + SUFFIX
    with ExitStack() as unless_created:
        handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | BINARY, 0o600)
        unless_created.callback(_close_locked, handle)
        copy_access(handle, status)
        if side.system != DISK:
            refuse_suspended(handle, database)
            for suffix in ("", "-wal", "-shm"):
                folder_identity.refresh_status(database + suffix)
        _share(handle)
        try:
            owner = write_owner(handle, " ".join(side))
        except OSError:
            Path(path).unlink()  # The disk is full, and readers should not wait for an owner.
            raise
        unless_created.pop_all()
    return MountLock(database, handle, owner, side)


def _join(database: str, side: MountSide) -> MountLock | None:
    """Join this side's lock. Return None if the file has another owner, as soon as that has changed."""
    path = database + SUFFIX
    record = read_record(path)
    if not record.is_from(side) and _is_silent(database, record):
        from cortex.db.mount_takeover import take_over  # needed only after a crash

        take_over(database, record, side)
        record = read_record(path)
    if not record.is_from(side):
        return None
    with ExitStack() as unless_joined:
        handle = os.open(path, os.O_RDWR | BINARY)
        unless_joined.callback(_close_locked, handle)
        _share(handle)
        if read_record(path).owner != record.owner:
            return None
        unless_joined.pop_all()
    lock = MountLock(database, handle, record.owner, side)
    lock.answer_knock()  # Brief connections may follow each other without ever reaching a round of the responder.
    return lock


def _is_silent(database: str, before: LockRecord) -> bool:
    """Knock, and wait. Return False if the owner changes, and raise Unavailable if it answers."""
    path = database + SUFFIX
    deadline = time.monotonic() + SILENCE_SECONDS
    record = before
    while record.owner == before.owner:
        if record.answer != before.answer:
            _, _, holder = record.answer.partition(b" ")
            raise make_sharing_error(database, holder.decode(errors="replace"))
        if time.monotonic() > deadline:
            return True
        # An empty file is usually about to be written, so do not slow its creator down.
        time.sleep(_KNOCK_PAUSE_SECONDS if record.owner else _RETRY_PAUSE_SECONDS)
        if record.owner and not record.has_knock:
            write_knock(path)
        record = read_record(path)
    return False


def _identify_side(database: str, device: int) -> MountSide:
    is_local = _find_mount(database, device).file_system in folder_identity.LOCAL_FILE_SYSTEMS
    return MountSide(DISK if is_local else _identify_system(), str(device))


@lru_cache(_PATHS_CACHED_MAX)
def _find_mount(database: str, _device: int) -> folder_identity.Mount:
    return folder_identity.find_mount(Path(database).resolve())


def _identify_system() -> str:
    """Return a name for the running kernel. A container has its host's, unless it runs in a virtual machine."""
    if sys.platform == "linux":
        try:
            return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        except OSError:
            return folder_identity.UNKNOWN
    from cortex.base.system.machine_id import read_machine_id  # not needed on Linux

    return compute_sha256(f"mount lock {read_machine_id()}".encode()).hex()[:32]


def _share(handle: int) -> None:
    """Keep the other processes of this side from removing the file. Raises BlockingIOError if one is doing so."""
    if sys.platform != "win32":
        try:
            fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise
        except OSError:
            pass  # The file system has no such locks, so no process can remove the file either.


def _close_locked(handle: int) -> None:
    if sys.platform != "win32":
        with suppress(OSError):
            fcntl.flock(handle, fcntl.LOCK_UN)  # A child that is being started has a copy of the descriptor.
    with suppress(OSError):  # The file server no longer has the file.
        os.close(handle)
