"""The files in `code/.worker/` by which workers are found, started once, and kept alive."""

import os
import sys
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cortex._version import __version__
from cortex.system import file_lock, private_files

PACKAGE = Path(__file__).resolve().parents[2]


class WorkerFiles:
    """The files of one installation's worker. Two installations of Cortex have one each, and do not compete."""

    def __init__(self, code_folder: Path) -> None:
        self.code_folder = code_folder
        self.folder = code_folder / ".worker"
        # The place is part of the name: a copy of the folder must not lead to the worker of the original.
        self._place = f"{zlib.crc32(os.fsencode(code_folder)):08x}"
        name = f"{self._place}-{zlib.crc32(os.fsencode(PACKAGE)):08x}"
        # Names the socket or pipe while the worker listens.
        self.address = self.folder / f"{name}.address"
        # Held by the worker while it listens, and by the client that is starting it.
        self.listening_lock = self.folder / f"{name}.listening"
        self.starting_lock = self.folder / f"{name}.starting"
        self.log = self.folder / "worker.log"

    def list_addresses(self) -> list[Path]:
        """The address files of all installations."""
        return sorted(self.folder.glob(f"{self._place}-*.address"))

    @contextmanager
    def open_file(self, path: Path) -> Iterator[int]:
        """A handle that appends to one of the files, which is made if need be. Raises OSError, Unavailable."""
        private_files.make_folder(self.folder)
        handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            yield handle
        finally:
            os.close(handle)

    @contextmanager
    def hold_lease(self) -> Iterator[None]:
        """Keep workers from ending for idleness, also those started later. It ends with this process at the latest."""
        path = self.folder / f"{os.urandom(8).hex()}.lease"
        try:
            with self.open_file(path) as handle, file_lock.locked(handle, path):
                yield
        finally:
            with suppress(OSError):  # the folder is gone, or a worker deletes the file
                path.unlink()

    def is_leased(self) -> bool:
        """Whether a process holds a lease. Deletes those of processes that were killed."""
        for path in self.folder.glob("*.lease"):
            with suppress(OSError):  # its holder has just deleted it
                with path.open("r+b") as file, file_lock.try_lock(file.fileno()) as abandoned:
                    if not abandoned:
                        return True
                path.unlink()
        return False


def read_address(path: Path) -> str | None:
    try:
        return os.fsdecode(path.read_bytes()) or None
    except FileNotFoundError:
        return None


def identify_build() -> int:
    """A checksum that changes when the installed code memory does, also under the same version number."""
    stamps = [__version__, sys.version]
    for package in ("code", "merge", "syntax"):
        for folder, _, names in os.walk(PACKAGE / package):
            stamps += [f"{name} {Path(folder, name).stat().st_mtime_ns}" for name in names if name.endswith(".py")]
    return zlib.crc32(" ".join(sorted(stamps)).encode())
