"""The `.node` file next to a database. It tells the database's owner how to reach the running server.

The server keeps the file locked while it runs. An unlocked file left by a killed server is ignored, so clients never
contact another process that has since taken the port.
"""

import os
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.ids import compute_sha256
from cortex.base.system import file_lock

NODE_FILE_BYTES_MAX = 4 << 10

_SUFFIX = ".node"
_ATTEMPTS = 20
_PAUSE_SECONDS = 0.01


class NodeAddress(Struct, frozen=True):
    """A server's URL and the secret that authenticates the owner until the server stops."""

    url: str
    secret: str
    is_mcp_only: bool = False


def to_local_url(url: str) -> str:
    return url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")


@contextmanager
def publish(database: Path, address: NodeAddress) -> Iterator[bool]:
    """Publish the server's address for `database` until the context exits.

    Yields False, publishing nothing, if another server already holds the file or the folder is not writable.
    """
    path = database.with_name(database.name + _SUFFIX)
    for _ in range(_ATTEMPTS):
        try:
            handle = os.open(path, os.O_RDWR | os.O_CREAT | getattr(os, "O_NOFOLLOW", 0), 0o600)
        except OSError:
            break
        try:
            with file_lock.try_lock(handle) as acquired:
                if acquired and _is_same_file(handle, path):
                    if sys.platform != "win32":
                        os.fchmod(handle, 0o600)
                    os.ftruncate(handle, 0)
                    os.write(handle, msgspec.json.encode(address))
                    try:
                        yield True
                    finally:
                        with suppress(OSError):
                            os.ftruncate(handle, 0)  # Windows refuses to delete an open file
                            path.unlink()
                    return
        finally:
            os.close(handle)
            if sys.platform == "win32":  # this fails, as it should, if another server has the file open
                with suppress(OSError):
                    path.unlink()
        time.sleep(_PAUSE_SECONDS)  # another process may be briefly testing the lock
    yield False


def find_node(database: Path) -> NodeAddress | None:
    """Return the address of the server for `database`, or None if none runs or the file is not private to this user."""
    path = database.with_name(database.name + _SUFFIX)
    try:
        handle = os.open(path, os.O_RDWR | getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0))
    except OSError:
        return None
    try:
        if not _is_private(os.fstat(handle)):
            return None
        with file_lock.try_lock(handle) as acquired:
            if acquired:
                return None  # the server that wrote it has exited
        return msgspec.json.decode(os.read(handle, NODE_FILE_BYTES_MAX), type=NodeAddress)
    except OSError, msgspec.DecodeError:
        return None
    finally:
        os.close(handle)


def find_port_record(url: str) -> Path | None:
    """Return the per-port file in which a cluster member publishes its address, or None if there is no private folder.

    This lets the user who runs a member read its status with `--url` alone, before any API key exists.
    """
    import tempfile  # slow to import, and most commands load this module

    if sys.platform == "win32":
        return None
    try:
        folder = Path(tempfile.gettempdir()) / f"cortex-members-{os.geteuid()}"
        folder.mkdir(mode=0o700, exist_ok=True)
        status = folder.lstat()
    except OSError:
        return None
    private = stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid() and not status.st_mode & 0o077
    name = compute_sha256(url.rstrip("/").replace("//localhost:", "//127.0.0.1:").encode()).hex()[:16]
    return folder / name if private else None


def _is_same_file(handle: int, path: Path) -> bool:
    """Check whether `path` still refers to the open file. An exiting server may have deleted it."""
    try:
        return os.path.samestat(os.fstat(handle), path.stat())
    except OSError:
        return False


def _is_private(status: os.stat_result) -> bool:
    if sys.platform == "win32":
        return stat.S_ISREG(status.st_mode)
    return stat.S_ISREG(status.st_mode) and status.st_uid == os.geteuid() and not status.st_mode & 0o077
