"""The files of the embedded engine of SurrealDB 2, which SurrealDB 3 cannot open."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from cortex.backup.mirror.schema import OWN_MARK
from cortex.errors import Conflict

# The folder of the engine's log. SurrealDB 3 has none of this name.
_LOG_FOLDER = "clog"
# A number in the header of every log file.
_LOG_MAGIC = bytes.fromhex("fb98f92d")
# A record starts with a checksum, a version, a transaction id and a time.
_RECORD_PREFIX_BYTES = 22
# The key of a table, function, user or similar definition. Namespaces and databases hold no data of their own.
_DEFINITION_KEY = re.compile(rb"/(?:\*[^\0]*\0){0,2}!(?!ns|db)")


def has_old_files(folder: Path) -> bool:
    return (folder / _LOG_FOLDER).is_dir()


def delete_old_files(folder: Path) -> None:
    """Delete the old engine's files. Raises Conflict if they may hold anything but a mirror."""
    if not _holds_only_mirror(folder / _LOG_FOLDER):
        raise Conflict(
            f"cannot replace {folder}: it is in SurrealDB 2's format, and may hold data that Cortex did not create",
            "export your own data with SurrealDB 2, then delete that folder and run `cortex mirror sync`",
        )
    if (folder / "manifest").exists():
        shutil.rmtree(folder / "manifest")
    shutil.rmtree(folder / _LOG_FOLDER)  # The log goes last, so that the next sync finishes an interrupted deletion.


def _holds_only_mirror(log_folder: Path) -> bool:
    foreign_keys = set()
    for path in sorted(log_folder.iterdir()):
        with path.open("rb") as log:
            if _LOG_MAGIC not in _read_field(log, 4):
                return False
            for key, value in _read_definitions(log):
                if value and OWN_MARK.encode() not in value:
                    foreign_keys.add(key)
                else:
                    foreign_keys.discard(key)
    return not foreign_keys


def _read_definitions(log: BinaryIO) -> Iterator[tuple[bytes, bytes]]:
    """Yield the key and the value of each change to a definition. A removal has an empty value."""
    while log.read(_RECORD_PREFIX_BYTES):
        _read_field(log, 2)  # metadata
        key = _read_field(log, 4)
        value = _read_field(log, 4)
        if _DEFINITION_KEY.match(key):
            yield key, value


def _read_field(log: BinaryIO, length_bytes: int) -> bytes:
    """Read a field that starts with its length. It is empty if a crash has cut the log short."""
    length = int.from_bytes(log.read(length_bytes))
    field = log.read(length)
    return field if len(field) == length else b""
