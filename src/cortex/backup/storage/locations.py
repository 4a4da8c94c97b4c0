"""Functions that open the storage for a path or `s3://` URL, and write to it with verification."""

import hashlib
import re
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path
from typing import Protocol

from cortex.backup.storage.folder import FolderStorage
from cortex.base.system.files import is_folder_path, is_url
from cortex.errors import Corrupt, Invalid, Unavailable, advise_extra
from cortex.settings import Settings

_S3_URL = re.compile(r"s3://([\w.-]+)(?:/([^@]*))?")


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
