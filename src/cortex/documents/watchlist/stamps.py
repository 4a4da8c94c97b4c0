"""Detection of changes in files and folders from their attributes, without reading any file."""

import os
import time
import zlib
from collections.abc import Collection
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from msgspec import Struct

# The stamp of a file that was written while it was being read. It never equals a real stamp.
UNSETTLED = 0
# Raise this if sources that an earlier Cortex imported must be read again.
STAMPS_VERSION = 3
_MISSING = 1
_SECOND_NS = 10**9
# Two writes within one tick of a file system's clock get the same time. FAT and HFS+ store whole seconds.
_TICK_NS = 20 * 10**6
_COARSE_TICK_NS = 2 * _SECOND_NS
_RULE_ENDINGS = (b".md", b".mdc", b".org", b".rst", b".adoc", b".asciidoc", b".txt", b"hints", b"guidelines")
# The files that editors and SQLite create and delete all the time.
_SCRATCH_ENDINGS = (b"~", b".swp", b".swx", b".tmp", b"-wal", b"-shm", b".ds_store")

_get_attributes = attrgetter("st_size", "st_mtime_ns", "st_ctime_ns", "st_ino")


class Stamps(Struct):
    """The stamps of the files that a source was read from, and of the folders in which new files may appear.

    Paths are bytes, because they may not be UTF-8. A folder has a stamp and a checksum of its entries' names. With
    `only_rules`, that checksum covers only subfolders and possible rule files.
    """

    only_rules: bool = False
    # The files' stamps, by folder and name.
    files: dict[bytes, dict[bytes, int]] = {}
    folders: dict[bytes, tuple[int, int]] = {}
    # The inodes of files that change all the time, and matter only if they are replaced.
    inodes: dict[bytes, int] = {}
    # When the source must be read again even if nothing changed, in seconds since 1970.
    expires_at: float | None = None
    started_ns: int = 0
    # The STAMPS_VERSION of the import that took the stamps.
    version: int = 0

    def __post_init__(self) -> None:
        self.started_ns = self.started_ns or time.time_ns()

    def add_file(self, path: Path | str) -> int:
        """Stamp a file, which need not exist, and return the stamp."""
        folder, name = os.path.split(os.fsencode(path))
        stamps = self.files.setdefault(folder, {})
        if name not in stamps:
            stamps[name] = _read_settled_stamp(os.fsencode(path), self.started_ns)
        return stamps[name]

    def add_folder(self, path: Path | str) -> None:
        """Stamp a folder, which need not exist. Call this before listing it."""
        name = os.fsencode(path)
        if name not in self.folders:
            self.folders[name] = _read_settled_stamp(name, time.time_ns()), self._sum_names(name)

    def add_inode(self, path: Path) -> None:
        self.inodes[os.fsencode(path)] = _read_inode(os.fsencode(path))

    def expire_after(self, seconds: float) -> None:
        expires_at = time.time() + seconds
        self.expires_at = min(self.expires_at or expires_at, expires_at)

    def are_expired(self) -> bool:
        return self.expires_at is not None and time.time() > self.expires_at

    def are_current(self) -> bool:
        """Check whether nothing changed. A folder that gained or lost only irrelevant entries gets a new stamp."""
        if any(_read_stamps(folder, stamps) != list(stamps.values()) for folder, stamps in self.files.items()):
            return False
        if any(_read_inode(name) != inode for name, inode in self.inodes.items()):
            return False
        for name, (stamp, checksum) in self.folders.items():
            if _read_stamp(name) != stamp:
                self.folders[name] = _read_settled_stamp(name, time.time_ns()), checksum
                if self._sum_names(name) != checksum:
                    return False
        return True

    def has_changed(self, path: str) -> bool:
        """Check whether a file has certainly changed since it was stamped."""
        folder, name = os.path.split(os.fsencode(path))
        return self.files.get(folder, {}).get(name, UNSETTLED) not in {UNSETTLED, _read_stamp(os.fsencode(path))}

    def list_edited(self, before: Stamps) -> list[str] | None:
        """Return the files whose stamps differ from `before`, or None if any file or folder came or went."""
        if self.describe_layout() != before.describe_layout():
            return None
        return [
            os.fsdecode(os.path.join(folder, name))  # noqa: PTH118
            for folder, stamps in self.files.items()
            for name, stamp in stamps.items()
            if stamp == UNSETTLED or stamp != before.files[folder][name]
        ]

    def describe_layout(self) -> object:
        """Return a value that changes only if a file or folder comes or goes."""
        checksums = {folder: checksum for folder, (_, checksum) in self.folders.items()}
        return checksums, {folder: set(names) for folder, names in self.files.items()}

    def _sum_names(self, folder: bytes) -> int:
        try:
            with os.scandir(folder) as entries:
                return zlib.crc32(b"/".join(sorted(entry.name for entry in entries if self._is_relevant(entry))))
        except OSError:
            return -1

    def _is_relevant(self, entry: os.DirEntry[bytes]) -> bool:
        name = entry.name.lower()
        if self.only_rules:
            return name.endswith(_RULE_ENDINGS) or b"rules" in name or entry.is_dir(follow_symlinks=False)
        return not name.endswith(_SCRATCH_ENDINGS)


def _read_stamp(path: bytes) -> int:
    try:
        status = os.stat(path)  # noqa: PTH116 - a Path for each file would triple the time of a check
    except OSError:
        return _MISSING
    return hash(_get_attributes(status))


def _read_stamps(folder: bytes, names: Collection[bytes]) -> list[int]:
    """Stamp the files in a folder. Looking them up in the open folder takes half the time of using their paths."""
    if os.stat in os.supports_dir_fd:
        with suppress(OSError):  # a file is missing
            handle = os.open(folder, os.O_RDONLY | getattr(os, "O_DIRECTORY", 0))
            try:
                return [hash(_get_attributes(os.stat(name, dir_fd=handle))) for name in names]
            finally:
                os.close(handle)
    return [_read_stamp(os.path.join(folder, name)) for name in names]  # noqa: PTH118


def _read_inode(path: bytes) -> int:
    try:
        return os.stat(path).st_ino  # noqa: PTH116
    except OSError:
        return 0


def _read_settled_stamp(path: bytes, since_ns: int) -> int:
    """Return a stamp, or UNSETTLED if a write after `since_ns` could have gone unnoticed."""
    stamp = _read_stamp(path)
    try:
        status = os.stat(path)  # noqa: PTH116
    except OSError:
        return stamp
    tick_ns = _TICK_NS if status.st_mtime_ns % _SECOND_NS or status.st_ctime_ns % _SECOND_NS else _COARSE_TICK_NS
    # Ignore times in the future, or a file from a machine with a wrong clock would never settle.
    recent = range(since_ns - tick_ns, time.time_ns() + tick_ns)
    return UNSETTLED if status.st_mtime_ns in recent or status.st_ctime_ns in recent else stamp
