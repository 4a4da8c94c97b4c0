"""The address and lock files that let clients find a background process and start it only once."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cortex.base import channel
from cortex.base.system import file_lock, private_files


class DaemonFiles:
    """The files of the process that serves `place`. Each Cortex installation has its own, so two never compete."""

    def __init__(
        self, folder: Path, place: str, installation: str, *, title: str, log_name: str, view: str = ""
    ) -> None:
        """With a `view`, each mount namespace has its own process too."""
        self.folder = folder
        # The process's name in messages.
        self.title = title
        self._place = place
        stem = channel.build_path_stem(str(folder), place, installation)
        self._installation_name = Path(stem).name
        if view:
            stem += f"-{channel.hash_path(view)}"
        # Contains the address of the socket or pipe while the process listens.
        self.address = Path(f"{stem}.address")
        # The process holds `listening_lock` while it runs. A client holds the other lock while starting the process.
        self.listening_lock = Path(f"{stem}.listening")
        self.starting_lock = Path(f"{stem}.starting")
        self.log = folder / log_name

    def list_addresses(self) -> list[Path]:
        return sorted(self.folder.glob(f"{channel.hash_path(self._place)}-*.address"))

    def list_other_views(self) -> list[Path]:
        """List the address files of this installation's processes in other mount namespaces."""
        return sorted(set(self.folder.glob(f"{self._installation_name}-*.address")) - {self.address})

    @contextmanager
    def open_file(self, path: Path) -> Iterator[int]:
        """Open one of the files for appending, creating it if needed. Raises OSError or Unavailable."""
        private_files.make_folder(self.folder)
        handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            yield handle
        finally:
            os.close(handle)

    def is_running(self) -> bool:
        """Check whether a process holds the listening lock. Raises OSError."""
        try:
            with self.listening_lock.open("r+b") as lock, file_lock.try_lock(lock.fileno()) as is_free:
                return not is_free
        except FileNotFoundError:
            return False
