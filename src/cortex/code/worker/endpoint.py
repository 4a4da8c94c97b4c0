"""The worker's private socket, or on Windows its named pipe: listening and connecting."""

import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Client, Connection, Listener
from pathlib import Path

from cortex.code.worker.files import WorkerFiles, read_address

BACKLOG = 128

_TEMPORARY_PREFIX = "cortex-worker-"


@contextmanager
def listen(files: WorkerFiles) -> Iterator[Listener]:
    """Listen at a new address and publish it. The caller holds the listening lock. Raises OSError."""
    if (left_behind := read_address(files.address)) is not None:
        _remove_socket(left_behind)
    listener = _bind(files.folder)
    address = str(listener.address)
    try:
        draft = files.address.with_suffix(".draft")
        draft.write_bytes(os.fsencode(address))
        draft.replace(files.address)
        yield listener
    finally:
        with suppress(OSError):  # the folder was deleted
            if read_address(files.address) == address:
                files.address.unlink()
        _remove_socket(address)


def is_reachable(files: WorkerFiles, listener: Listener) -> bool:
    """Whether clients still find this listener: its folder, or its socket among temporary files, may be deleted."""
    address = str(listener.address)
    return read_address(files.address) == address and (sys.platform == "win32" or Path(address).exists())


def connect(address_file: Path) -> Connection | None:
    """A connection to the worker; None where none listens. Raises OSError where sockets are not allowed."""
    address = read_address(address_file)
    if address is None or "\0" in address:
        return None
    try:
        # Another user may have taken the name of a temporary folder that was deleted.
        if sys.platform != "win32" and Path(address).lstat().st_uid != os.geteuid():
            return None
        return Client(address)
    except (FileNotFoundError, ConnectionError):
        return None


def _bind(folder: Path) -> Listener:
    if sys.platform == "win32":
        return Listener(rf"\\.\pipe\{_TEMPORARY_PREFIX}{os.urandom(16).hex()}", backlog=BACKLOG)
    # The path of a socket has about 100 bytes at most, and some file systems hold none.
    with suppress(OSError):
        folder.chmod(0o700)
        return Listener(str(folder / f"{os.urandom(4).hex()}.socket"), backlog=BACKLOG)
    with suppress(OSError):
        return _bind_temporary(None)
    # TMPDIR is too long as well. The folder that is made here is private.
    return _bind_temporary("/tmp")  # noqa: S108  # nosec B108


def _bind_temporary(parent: str | None) -> Listener:
    folder = Path(tempfile.mkdtemp(prefix=_TEMPORARY_PREFIX, dir=parent))
    try:
        return Listener(str(folder / "worker.socket"), backlog=BACKLOG)
    except OSError:
        folder.rmdir()
        raise


def _remove_socket(address: str) -> None:
    path = Path(address)
    if sys.platform != "win32" and path.is_socket():
        with suppress(OSError):
            path.unlink()
            if path.parent.name.startswith(_TEMPORARY_PREFIX):
                path.parent.rmdir()
