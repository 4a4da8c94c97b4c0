"""Backup storage in a local or mounted folder."""

import os
from collections.abc import Generator, Iterable
from dataclasses import dataclass
from pathlib import Path
from stat import S_ISREG

from cortex.backup.archive import read_chunks
from cortex.base.system import files
from cortex.errors import Unavailable


@dataclass(frozen=True)
class FolderStorage:
    """Storage in an existing folder. It is never created, because a missing folder usually means an unmounted disk."""

    path: Path

    def locate(self, name: str = "") -> str:
        return str(self.path / name)

    def list_files(self) -> dict[str, int]:
        try:
            entries = [(path.name, files.stat_or_none(path)) for path in self.path.iterdir()]
        except OSError as error:
            raise Unavailable(f"cannot read {self.path}: {error.strerror}", "mount or create the folder") from None
        return {name: stat.st_size for name, stat in entries if stat is not None and S_ISREG(stat.st_mode)}

    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        with files.create_file(self.path / name) as file:
            file.writelines(chunks)

    def read(self, name: str) -> Generator[bytes]:
        yield from read_chunks(self.path / name)

    def delete(self, name: str) -> None:
        try:
            (self.path / name).unlink(missing_ok=True)
        except OSError as error:
            raise Unavailable(f"cannot delete {self.locate(name)}: {error.strerror}", "check its owner") from None

    def find_mount_point(self) -> str:
        path = self.path.resolve()
        return str(next(filter(os.path.ismount, (path, *path.parents)), path.anchor))
