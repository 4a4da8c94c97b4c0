"""The files in `code/.worker/` that are used to find a worker, start it only once, and keep it alive."""

import os
import sys
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cortex.base import channel
from cortex.base.system import file_lock
from cortex.base.system.daemon.files import DaemonFiles
from cortex.base.version import __version__


class WorkerFiles(DaemonFiles):
    """The files of one installation's worker in this process's mount namespace."""

    def __init__(self, code_folder: Path) -> None:
        folder = code_folder / ".worker"
        view = channel.identify_view()
        super().__init__(
            folder, str(code_folder), channel.PACKAGE, title="the code worker", log_name="worker.log", view=view
        )
        self.code_folder = code_folder

    @contextmanager
    def hold_lease(self) -> Iterator[None]:
        """Keep current and future workers from exiting when idle. The lease ends if this process exits."""
        path = self.folder / f"{os.urandom(8).hex()}.lease"
        try:
            with self.open_file(path) as handle, file_lock.hold_lock(handle, path):
                yield
        finally:
            with suppress(OSError):  # the folder is gone, or a worker has deleted the file
                path.unlink()

    def is_leased(self) -> bool:
        """Check whether a process holds a lease, and delete the leases of killed processes."""
        for path in self.folder.glob("*.lease"):
            with suppress(OSError):  # its holder has just deleted it
                with path.open("r+b") as file, file_lock.try_lock(file.fileno()) as abandoned:
                    if not abandoned:
                        return True
                path.unlink()
        return False


def identify_build() -> int:
    """Return a checksum that changes whenever the installed source does, even if the version number is the same."""
    stamps = [__version__, sys.version]
    for package in ("code", "base/system"):
        for folder, below, names in os.walk(Path(channel.PACKAGE, package)):
            below[:] = [name for name in below if name != "__pycache__"]
            sources = (name for name in names if name.endswith(".py"))
            # Every code command runs this, and a Path for each file would triple the time.
            stamps += [f"{name} {os.stat(f'{folder}/{name}').st_mtime_ns}" for name in sources]  # noqa: PTH116
    return zlib.crc32(" ".join(sorted(stamps)).encode())
