"""The storage for a path or `s3://` URL, with its numbered backups and exports. Each write is verified."""

import hashlib
import os
import re
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from stat import S_ISREG
from typing import Literal, Protocol

from msgspec import Struct

from cortex.backup.archive import read_chunks
from cortex.base import times
from cortex.base.system import files
from cortex.base.system.files import UNFINISHED, is_folder_path, is_url
from cortex.errors import Conflict, Corrupt, Invalid, NotFound, Unavailable, advise_extra
from cortex.settings import Settings

_S3_URL = re.compile(r"s3://([\w.-]+)(?:/([^@]*))?")

type ArchiveKind = Literal["backup", "export"]

_NAME = re.compile(r"cortex-([0-9]{6,18})-[0-9]{8}T[0-9]{6}Z-([0-9a-f]{8})\.(backup|export)")
_NAMES_SHOWN_MAX = 5


class Storage(Protocol):
    """A flat set of named files. The methods raise only CortexError."""

    def locate(self, name: str = "") -> str:
        """Return the path or URL of a file, or of the storage itself if `name` is empty."""

    def list_files(self) -> dict[str, int]:
        """Return the size of each file, by name."""

    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        """Create a file atomically. Raises Conflict if it exists."""

    def read(self, name: str) -> Generator[bytes]:
        """Yield a file's content in chunks."""

    def delete(self, name: str) -> None:
        """Delete a file if it exists."""


def open_location(settings: Settings, location: str) -> tuple[Storage, str | None]:
    """Return the storage for `location` and the file name in it. The name is None for a folder or prefix."""
    if is_url(location):
        return _open_bucket(settings, location)
    path = Path(location).absolute()
    return (FolderStorage(path), None) if is_folder_path(location) else (FolderStorage(path.parent), path.name)


def _open_bucket(settings: Settings, url: str) -> tuple[Storage, str | None]:
    match = _S3_URL.fullmatch(url)
    if match is None:  # Do not quote the URL, because it may contain a password.
        raise Invalid("unsupported storage URL", "pass a path, or s3://BUCKET/PREFIX/ without credentials")
    try:
        from cortex.backup.storage.bucket import BucketStorage  # Imported here because it needs the `s3` extra.
    except ImportError as error:
        raise Unavailable(f"S3 storage needs the package {error.name}", advise_extra("s3")) from None
    bucket = match[1]
    key = match[2] or ""
    if key and not {"", ".", ".."}.isdisjoint(key.removesuffix("/").split("/")):
        raise Invalid(f"{url} has an empty or relative path segment", "remove `//`, `.` and `..`")
    name = key.rpartition("/")[2]
    if name and (below := BucketStorage(settings, bucket, f"{key}/")).list_files():
        return below, None
    return BucketStorage(settings, bucket, key.removesuffix(name)), name or None


def write_verified(storage: Storage, name: str, chunks: Iterable[bytes]) -> int:
    """Write a file, read it back and return its size. Raises Corrupt if the storage returns other bytes."""
    sent = hashlib.sha256()
    received = hashlib.sha256()
    size = 0

    def hash_and_send() -> Iterator[bytes]:
        for chunk in chunks:
            sent.update(chunk)
            yield chunk

    storage.write(name, hash_and_send())
    for chunk in storage.read(name):
        received.update(chunk)
        size += len(chunk)
    if sent.digest() != received.digest():
        # Do not delete the file: it may be an intact one from another writer that chose the same name.
        raise Corrupt(f"{storage.locate(name)} differs from what was written", "check the storage, and delete the file")
    return size


# Numbered backups and exports in one folder or prefix. Names look like
# `cortex-000042-20260301T090000Z-1a2b3c4d.backup`. The number orders them, so a wrong clock cannot make an old file the
# newest. The last part identifies the writer, which deletes only its own files.


class NumberedFile(Struct, frozen=True, order=True):
    """A numbered backup or export file."""

    number: int
    name: str
    writer: str


def list_series(storage: Storage, kind: ArchiveKind) -> list[NumberedFile]:
    """Return the numbered files of one kind, oldest first."""
    matches = filter(None, map(_NAME.fullmatch, storage.list_files()))
    return sorted(NumberedFile(int(match[1]), match[0], match[2]) for match in matches if match[3] == kind)


def choose_next_name(storage: Storage, kind: ArchiveKind, writer: str) -> str:
    number = max((file.number for file in list_series(storage, kind)), default=0) + 1
    return f"cortex-{number:06}-{times.parse(times.now()):%Y%m%dT%H%M%SZ}-{writer}.{kind}"


def find_newest(storage: Storage, kind: ArchiveKind) -> str:
    """Return the name with the highest number. Raises Conflict if the backups come from more than one server."""
    series = list_series(storage, kind)
    if not series:
        raise NotFound(
            f"cannot find the newest {kind}: {storage.locate()} contains no numbered {kind}",
            "pass a file name; `cortex backup --list` lists the files",
        )
    newest = {file.writer: storage.locate(file.name) for file in series}
    if kind == "backup" and len(newest) > 1:
        choices = ", ".join([*newest.values()][:_NAMES_SHOWN_MAX])
        raise Conflict(
            f"{storage.locate()} contains backups of {len(newest)} different servers",
            f"pass one of these files: {choices}",
        )
    return series[-1].name


def delete_old_backups(storage: Storage, writer: str, keep: int) -> list[str]:
    """Delete all but the writer's newest `keep` backups, and return the deleted names. 0 keeps all backups."""
    names = [file.name for file in list_series(storage, "backup") if file.writer == writer][:-keep] if keep else []
    for name in names:
        storage.delete(name)
    return names


def delete_unfinished_backups(storage: Storage, writer: str) -> None:
    """Delete the temporary files of the writer's interrupted backups. The writer must have no backup running."""
    for name in storage.list_files():
        if name.startswith(".cortex-") and f"-{writer}.backup{UNFINISHED}" in name:
            storage.delete(name)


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
