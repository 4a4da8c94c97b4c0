"""Overwrites the unused space of a database with zeros, while other connections read and write.

SQLite overwrites a deleted row, but not the copy that the row left behind when it moved to another page. VACUUM would
remove those copies, but blocks all writers while it runs. This module writes to the file instead. That is safe because:

- Only checkpoints change the file, and none passes a reader's snapshot (sqlite.org/wal.html, 2.2). A snapshot that
  starts after a complete checkpoint therefore freezes the file.
- SQLite never interprets the bytes that are overwritten (sqlite.org/fileformat2.html, 1.5 and 1.6), so neither a reader
  nor a crash is affected by them.

Meanwhile, writers copy pages to the write-ahead log with their unused space. Each further round clears those pages. The
last round is short and holds the write lock. Its commit makes all other connections drop their cached pages.
"""

import struct
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import apsw

from cortex.db.connect import APPLICATION_ID, Tx, query_integer

# A round of up to this many pages is the last one.
LOCKED_PAGES_MAX = 4_096
SWEEP_ROUNDS_MAX = 8
# Writers get the lock between two attempts. A waiting writer tries at least every 0.1 s.
_PAUSE_SECONDS_MIN = 0.15
_PAUSE_SECONDS_MAX = 2
# A large unsynced backlog would delay other writers' commits.
_SYNCED_PAGES = 16_384
_POLL_SECONDS = 0.002
# The header size of each type of b-tree page. Other pages start with a page number, whose first byte is below 2.
_HEADER_BYTES = {2: 12, 5: 12, 10: 8, 13: 8}
_PAGES_MAX = 2 << 24
# The page at this offset has no data, and is locked on Windows.
_LOCK_BYTE = 1 << 30
_RESERVED_BYTES_OFFSET = 20
_LOG_HEADER_BYTES = 32
_FRAME_HEADER_BYTES = 24


def is_supported(tx: Tx, file: apsw.VFSFile) -> bool:
    """Check for a write-ahead log, and for pages without checksums whose first byte tells if they are in a b-tree."""
    has_reserved_bytes = any(file.xRead(1, _RESERVED_BYTES_OFFSET))
    is_plain = tx.pragma("journal_mode") == "wal" and not tx.pragma("auto_vacuum") and not has_reserved_bytes
    return is_plain and query_integer(tx, "PRAGMA page_count") < _PAGES_MAX


def retry(attempt: Callable[[], bool], seconds: float, is_stopped: Callable[[], bool]) -> bool:
    """Repeat a step that holds the write lock while it waits for readers. Return whether it succeeded."""
    deadline = time.monotonic() + seconds
    pause = _PAUSE_SECONDS_MIN
    while not attempt():
        if time.monotonic() >= deadline or is_stopped():
            return False
        time.sleep(pause)
        pause = min(2 * pause, _PAUSE_SECONDS_MAX)
    return True


def serialize_cleared(tx: Tx) -> bytearray:
    """Return the pages of a database in memory, without their unused space. `secure_delete` clears its free pages."""
    page_bytes = query_integer(tx, "PRAGMA page_size")
    pages = bytearray(tx.serialize("main"))
    for offset in range(page_bytes, len(pages), page_bytes):
        for start, end in _find_unused(pages[offset : offset + page_bytes]):
            pages[offset + start : offset + end] = bytes(end - start)
    return pages


class SpaceClearer:
    """One pass over a database. It needs three connections of its own, and the file as opened by SQLite's VFS."""

    def __init__(self, connections: Sequence[Tx], file: apsw.VFSFile, is_stopped: Callable[[], bool]) -> None:
        self._writer, self._reader, self._spare = connections
        self._file = file
        self._is_stopped = is_stopped
        self._page_bytes = query_integer(self._writer, "PRAGMA page_size")
        self._logged_pages: set[int] = set()
        # The log's salt, which changes when it restarts, and the number of its frames that are accounted for.
        self._salt = b""
        self._frames = 0

    def run(self, *, lock_seconds: float, retry_seconds: float) -> bool:
        """Return False if it was stopped, or if a reader is in the way. Empty the write-ahead log afterwards."""
        for number in range(1, SWEEP_ROUNDS_MAX + 1):
            if not retry(lambda: self._lock_and_freeze(lock_seconds), retry_seconds, self._is_stopped):
                return False
            if not is_supported(self._reader, self._file):
                return False
            # The first page has only the header and the schema.
            every_page = range(2, query_integer(self._reader, "PRAGMA page_count") + 1)
            pages = every_page if number == 1 else sorted(page for page in self._logged_pages if page in every_page)
            self._logged_pages.clear()
            is_last = len(pages) <= LOCKED_PAGES_MAX or number == SWEEP_ROUNDS_MAX
            if not is_last:
                self._writer.execute("ROLLBACK")
            if not self._clear_pages(pages, self._read_free_pages(every_page) if number == 1 else {}):
                return False
            if is_last:
                break
        self._writer.execute(f"PRAGMA application_id = {APPLICATION_ID}; COMMIT")
        return True

    def _lock_and_freeze(self, seconds: float) -> bool:
        """Take the write lock, and copy the whole log to the file. Return False if an older snapshot prevents that."""
        self._renew_snapshot()
        self._checkpoint()  # most of the copying needs no lock
        self._writer.execute("BEGIN IMMEDIATE")
        self._read_log()
        self._renew_snapshot()
        deadline = time.monotonic() + seconds
        while (frames := self._checkpoint()) is None:
            if time.monotonic() >= deadline:
                self._writer.execute("ROLLBACK")
                return False
            time.sleep(_POLL_SECONDS)
        self._frames = frames
        self._renew_snapshot()  # this one does not use the log, which can therefore restart
        return True

    def _renew_snapshot(self) -> None:
        """Start a snapshot before ending the last. Otherwise the log could restart before its pages were noted."""
        self._spare.execute("BEGIN; PRAGMA schema_version").fetchall()
        self._reader, self._spare = self._spare, self._reader
        if self._spare.in_transaction:
            self._spare.execute("ROLLBACK")

    def _checkpoint(self) -> int | None:
        """Return the number of frames in the log, or None unless all of them are now in the file."""
        with suppress(apsw.BusyError):  # another checkpoint is running
            frames, copied = self._spare.wal_checkpoint("main", apsw.SQLITE_CHECKPOINT_PASSIVE)
            if frames == copied >= 0:
                return frames
        return None

    def _read_log(self) -> None:
        """Note the pages that were written since the last round. SQLite holds no locks on this file."""
        with Path(self._writer.filename_wal).open("rb", buffering=0) as log:
            salt = log.read(_LOG_HEADER_BYTES)[16:24]
            if salt != self._salt:
                self._salt = salt
                self._frames = 0
            log.seek(_LOG_HEADER_BYTES + self._frames * (_FRAME_HEADER_BYTES + self._page_bytes))
            while (header := log.read(_FRAME_HEADER_BYTES)) and header[8:16] == salt:
                self._logged_pages.add(int.from_bytes(header[:4]))
                log.seek(self._page_bytes, 1)

    def _read_free_pages(self, every_page: range) -> dict[int, int]:
        """Map each free page to the start of its unused space. Another program may have left data there."""
        trunk, count = struct.unpack_from(">II", self._read_page(1), 32)
        free: dict[int, int] = {}
        while trunk in every_page and trunk not in free:
            page = self._read_page(trunk)
            following, leaves, *numbers = struct.unpack(f">{len(page) // 4}I", page)
            free.update(dict.fromkeys(numbers[:leaves], 0))
            free[trunk] = 8 + 4 * leaves
            trunk = following
        if trunk or len(free) != count:
            raise apsw.CorruptError("the list of free pages is damaged")
        return free

    def _clear_pages(self, pages: Sequence[int], free: dict[int, int]) -> bool:
        for first in range(0, len(pages), _SYNCED_PAGES):
            if first and self._is_stopped():
                return False
            for number in pages[first : first + _SYNCED_PAGES]:
                if (number - 1) * self._page_bytes == _LOCK_BYTE:
                    continue
                page = self._read_page(number)
                for start, end in [(free[number], len(page))] if number in free else _find_unused(page):
                    if start < end and page[start:end] != bytes(end - start):
                        if number not in free and _has_cell_between(page, start, end):
                            raise apsw.CorruptError(f"page {number} is damaged")
                        self._file.xWrite(bytes(end - start), (number - 1) * self._page_bytes + start)
            self._file.xSync(apsw.SQLITE_SYNC_FULL)
        return True

    def _read_page(self, number: int) -> bytes:
        return self._file.xRead(self._page_bytes, (number - 1) * self._page_bytes)


def _find_unused(page: bytes | bytearray) -> Iterator[tuple[int, int]]:
    """Yield the start and end of the gap before a b-tree page's cells, and of each free block between them."""
    if not page or page[0] not in _HEADER_BYTES:
        return
    block, cells, content = struct.unpack_from(">HHH", page, 1)
    end = min(content or len(page), len(page))
    yield _HEADER_BYTES[page[0]] + 2 * cells, end
    while end <= block <= len(page) - 4:
        following, size = struct.unpack_from(">HH", page, block)
        end = min(block + max(size, 4), len(page))
        yield block + 4, end
        block = following


def _has_cell_between(page: bytes, start: int, end: int) -> bool:
    """Check for a damaged page, whose rows might still be salvaged."""
    cells = int.from_bytes(page[3:5])
    if _HEADER_BYTES[page[0]] + 2 * cells > start:
        return True
    offsets = struct.unpack_from(f">{cells}H", page, _HEADER_BYTES[page[0]])
    return min(offsets, default=end) < end and any(start <= offset < end for offset in offsets)
