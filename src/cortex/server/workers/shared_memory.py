"""The memory that a server's workers share. It has no name, so only the processes that were handed it can read it.

The supervisor keeps it open, so it outlives any worker. The system releases a worker's locks when the worker dies.
"""

import hashlib
import mmap
import os
import struct
import sys
import tempfile
import time
import typing
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple

import msgspec

from cortex.base.system.server_state import ServerState, Table, TableName
from cortex.errors import Unavailable
from cortex.memory.runtime.result_exchange import ResultExchange

if sys.platform != "win32":
    import fcntl

# The size limit of one table. Only the pages that are written take memory.
TABLE_BYTES_MAX = 4 << 20
# A worker that has not reported for this long is stuck, stopping or dead.
SILENT_SECONDS = 0.3


_RAM_FOLDER = "/dev/shm"  # noqa: S108 - the file has no name  # nosec B108
_TABLES: tuple[TableName, ...] = typing.get_args(TableName)
# The first page has each worker's number of connections and the time of that report.
_REPORT = struct.Struct("dd")
_REPORTS_BYTES = 4 << 10
# A region has one byte that selects its current half. Each half has a length, and then the data.
_LENGTH_BYTES = 4
_HALF_BYTES = _LENGTH_BYTES + TABLE_BYTES_MAX
_REGION_BYTES = 1 + 2 * _HALF_BYTES
# A claim locks one byte far beyond the end of the memory.
_CLAIMS_START = 1 << 60
_CLAIM_HASH_BYTES = 7


class WorkerReport(NamedTuple):
    connections: float
    at: float


def create_memory(workers: int) -> int:
    """Create the memory and return its file descriptor."""
    try:
        with tempfile.TemporaryFile(dir=_RAM_FOLDER if os.access(_RAM_FOLDER, os.W_OK) else None) as file:
            handle = os.dup(file.fileno())
    except OSError as error:
        raise Unavailable(f"cannot create the workers' shared memory ({error.strerror})", "check TMPDIR") from None
    os.ftruncate(handle, _locate_region(len(_TABLES) + workers))
    return handle


def _locate_region(index: int) -> int:
    return _REPORTS_BYTES + index * _REGION_BYTES


class SharedMemory(ServerState):
    """One process's view of the memory. Use it on one thread, because its locks belong to the whole process."""

    is_shared = True

    def __init__(self, handle: int, workers: int) -> None:
        super().__init__()
        self.workers = workers
        self._handle = handle
        self._bytes = mmap.mmap(handle, 0)

    def open_table[V](self, name: TableName, kind: type[V]) -> Table[V]:
        return _SharedTable(self._open_region(_TABLES.index(name)), kind)

    def open_worker_region(self, number: int) -> Region:
        return self._open_region(len(_TABLES) + number)

    def open_result_exchange(self) -> ResultExchange:
        return ResultExchange(self._handle, _locate_region(len(_TABLES) + self.workers))

    def report(self, number: int, connections: int) -> None:
        """Report that a worker accepts connections. This takes no lock, since a torn report only misplaces one."""
        _REPORT.pack_into(self._bytes, number * _REPORT.size, connections, time.monotonic())

    def read_reports(self) -> dict[int, WorkerReport]:
        """Return the reports of the workers that accept connections."""
        since = time.monotonic() - SILENT_SECONDS
        reports = map(WorkerReport._make, _REPORT.iter_unpack(self._bytes[: self.workers * _REPORT.size]))
        return {number: report for number, report in enumerate(reports) if report.at > since}

    def read_report_time(self, number: int) -> float:
        return WorkerReport._make(_REPORT.unpack_from(self._bytes, number * _REPORT.size)).at

    def _open_region(self, index: int) -> Region:
        return Region(self._handle, self._bytes, _locate_region(index))

    @contextmanager
    def _exclude_others(self, task: str) -> Iterator[bool]:
        offset = _CLAIMS_START + int.from_bytes(hashlib.blake2b(task.encode(), digest_size=_CLAIM_HASH_BYTES).digest())
        with _lock_byte(self._handle, offset, waits=False) as is_claimed:
            yield is_claimed


@contextmanager
def _lock_byte(handle: int, offset: int, *, waits: bool) -> Iterator[bool]:
    if sys.platform == "win32":
        raise OSError("Windows has no workers")
    else:
        try:
            fcntl.lockf(handle, fcntl.LOCK_EX | (0 if waits else fcntl.LOCK_NB), 1, offset)
            is_locked = True
        except BlockingIOError, PermissionError:
            is_locked = False
        try:
            yield is_locked
        finally:
            fcntl.lockf(handle, fcntl.LOCK_UN, 1, offset)


class Region:
    """A byte string in the shared memory. A worker that is killed while writing leaves the old or the new value."""

    def __init__(self, handle: int, memory: mmap.mmap, start: int) -> None:
        self._handle = handle
        self._memory = memory
        self._start = start

    def lock(self) -> AbstractContextManager[bool]:
        """Hold the lock, which `read` and `write` need."""
        return _lock_byte(self._handle, self._start, waits=True)

    def read(self) -> bytes:
        return self._memory[self._locate_data(self._memory[self._start])]

    def write(self, data: bytes) -> None:
        if len(data) > TABLE_BYTES_MAX:
            raise Unavailable(f"the workers cannot share more than {TABLE_BYTES_MAX >> 20} MB", "restart the server")
        old = self._memory[self._start]
        start = self._locate_half(1 - old)
        self._memory[start : start + _LENGTH_BYTES + len(data)] = len(data).to_bytes(_LENGTH_BYTES) + data
        self._memory[self._start] = 1 - old
        outdated = self._locate_data(old)
        self._memory[outdated] = bytes(outdated.stop - outdated.start)

    def _locate_half(self, half: int) -> int:
        return self._start + 1 + half * _HALF_BYTES

    def _locate_data(self, half: int) -> slice:
        start = self._locate_half(half) + _LENGTH_BYTES
        return slice(start, start + int.from_bytes(self._memory[start - _LENGTH_BYTES : start]))


class _SharedTable[V]:
    def __init__(self, region: Region, kind: type[V]) -> None:
        self._region = region
        self._decoder = msgspec.msgpack.Decoder(dict[str, kind])  # type: ignore[valid-type]

    @contextmanager
    def edit(self) -> Iterator[dict[str, V]]:
        with self._region.lock():
            before = self._region.read()
            entries = self._decoder.decode(before) if before else {}
            yield entries
            if (after := msgspec.msgpack.encode(entries)) != before:
                self._region.write(after)
