"""Read-only access to a database with an empty write-ahead log, without creating any files.

SQLite needs -wal and -shm files to read a WAL database, and a user cannot create them in another user's folder. The
`immutable` option avoids them, but returns stale or mixed pages once the owner writes. This module reads the database
as if it had a rollback journal, and fails any page read if the file has changed since the connection was opened.
"""

import os
from pathlib import Path
from typing import Any

import apsw

from cortex.errors import Unavailable

_VFS_NAME = "cortex-idle"
# The write and read versions in the file's header: 2 for a write-ahead log, 1 for a rollback journal.
_VERSIONS = slice(18, 20)


class _CheckedFile(apsw.VFSFile):
    def __init__(self, name: apsw.URIFilename, flags: list[int]) -> None:
        self._path = name.filename()
        self._stamp = name.uri_parameter("stamp")
        super().__init__("", name, flags)

    def xRead(self, amount: int, offset: int) -> bytes:  # noqa: N802 - SQLite's name
        data = super().xRead(amount, offset)
        if _read_stamp(self._path) != self._stamp:
            raise Unavailable(f"{self._path} was changed while it was being read", "try again", retry_after_ms=100)
        if offset == 0 and data[_VERSIONS] == b"\2\2":
            return data[: _VERSIONS.start] + b"\1\1" + data[_VERSIONS.stop :]
        return data


class _IdleVfs(apsw.VFS):
    def xOpen(self, name: Any, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        checked = isinstance(name, apsw.URIFilename) and name.uri_parameter("stamp")
        return _CheckedFile(name, flags) if checked else apsw.VFSFile("", name, flags)

    def xAccess(self, pathname: str, flags: int) -> bool:  # noqa: N802 - SQLite's name
        return not pathname.endswith("-wal") and super().xAccess(pathname, flags)


_VFS = _IdleVfs(_VFS_NAME, "")  # the VFS stays registered as long as this reference exists


class _IdleConnection(apsw.Connection):
    stamp: str


def open_if_idle(path: Path) -> apsw.Connection | None:
    """Open a read-only connection, or return None if the write-ahead log contains commits."""
    path = path.resolve()
    # Read the stamp before the log. A running checkpoint leaves the log non-empty. A later one changes the stamp.
    stamp = _read_stamp(str(path))
    if _has_log(str(path)):
        return None
    flags = apsw.SQLITE_OPEN_URI | apsw.SQLITE_OPEN_READONLY
    connection = _IdleConnection(f"{path.as_uri()}?mode=ro&stamp={stamp}", flags=flags, vfs=_VFS_NAME)
    connection.stamp = stamp
    return connection


def is_outdated(connection: apsw.Connection) -> bool:
    """Check whether an `open_if_idle` connection must be reopened to see the latest commit."""
    return isinstance(connection, _IdleConnection) and (
        _has_log(connection.filename) or _read_stamp(connection.filename) != connection.stamp
    )


def _has_log(path: str) -> bool:
    try:
        return Path(f"{path}-wal").stat().st_size > 0
    except OSError:
        return False


def _read_stamp(path: str) -> str:
    try:
        status = os.stat(path)  # noqa: PTH116  # noqa: PTH116  # this runs for every page read
    except OSError:
        return "gone"
    return f"{status.st_ino}-{status.st_size}-{status.st_mtime_ns}"
