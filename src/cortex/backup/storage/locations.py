"""From a path or an `s3://` URL to its storage, and writing there with a check."""

import hashlib
import re
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path
from typing import Protocol

from cortex.backup.storage.folder import FolderStorage
from cortex.base.system.files import is_url, names_folder
from cortex.errors import Corrupt, Invalid, Unavailable
from cortex.settings import Settings

_S3_URL = re.compile(r"s3://([\w.-]+)(?:/([^@]*))?")


class Storage(Protocol):
    """A flat set of named files. Every method raises CortexError only."""

    def locate(self, name: str = "") -> str:
        """The path or URL of a file, or of the storage itself."""

    def list_files(self) -> dict[str, int]:
        """The size of each file, by name."""

    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        """Make a file, whole or not at all. Raises Conflict if it exists."""

    def read(self, name: str) -> Generator[bytes]:
        """The content of a file, in chunks."""

    def delete(self, name: str) -> None:
        """Delete a file if it exists."""


def open_location(settings: Settings, location: str) -> tuple[Storage, str | None]:
    """The storage, and the file that `location` names in it: None if it names a folder or prefix."""
    if is_url(location):
        return _open_bucket(settings, location)
    path = Path(location).absolute()
    return (FolderStorage(path), None) if names_folder(location) else (FolderStorage(path.parent), path.name)


def _open_bucket(settings: Settings, url: str) -> tuple[Storage, str | None]:
    match = _S3_URL.fullmatch(url)
    if match is None:  # the URL is not repeated, as it may hold a password
        raise Invalid("this URL names no storage", "give a path, or s3://BUCKET/PREFIX/ without credentials")
    try:
        from cortex.backup.storage.bucket import BucketStorage  # needs an extra
    except ImportError as error:
        raise Unavailable(f"S3 storage needs the package {error.name}", "install Cortex with its extra `s3`") from None
    bucket, key = match[1], match[2] or ""
    if key and not {"", ".", ".."}.isdisjoint(key.removesuffix("/").split("/")):
        raise Invalid(f"{url} has an empty or relative part", "leave out `//`, `.` and `..`")
    name = key.rpartition("/")[2]
    if name and (below := BucketStorage(settings, bucket, f"{key}/")).list_files():
        return below, None
    return BucketStorage(settings, bucket, key.removesuffix(name)), name or None


def write_verified(storage: Storage, name: str, chunks: Iterable[bytes]) -> int:
    """Write a file, read it back and return its size. Raises Corrupt if the storage returns other bytes."""
    sent, received, size = hashlib.sha256(), hashlib.sha256(), 0

    def hash_and_send() -> Iterator[bytes]:
        for chunk in chunks:
            sent.update(chunk)
            yield chunk

    storage.write(name, hash_and_send())
    for chunk in storage.read(name):
        received.update(chunk)
        size += len(chunk)
    if sent.digest() != received.digest():
        # It is not deleted: it may be the sound file of another writer that chose the same name.
        raise Corrupt(f"{storage.locate(name)} differs from what was written", "check the storage, and delete the file")
    return size
