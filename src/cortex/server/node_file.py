"""Where the node of a file is reached, told to whoever owns the file, by a file beside it.

The node holds that file locked for as long as it runs: what a process left behind that was killed leads nobody to
whoever listens on its port now.
"""

import hashlib
import os
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.system import file_lock
from cortex.base.version import __version__
from cortex.settings import Settings

WHEREABOUTS_BYTES_MAX = 4 << 10

_SUFFIX = ".node"
_ATTEMPTS = 20
_PAUSE_SECONDS = 0.01


class NodeAddress(Struct, frozen=True):
    """The URL of a node and the secret that lets the owner in, until the node ends.

    `behaviour` is its `digest_behaviour`; empty for a node without REST, which takes no commands.
    """

    url: str
    secret: str
    behaviour: str = ""


def digest_behaviour(settings: Settings) -> str:
    """A digest of the version and of the settings that decide what a search finds and what a store accepts."""
    embedder = (settings.embedder_kind, settings.embedder_local_model, settings.embedder_url, settings.embedder_model)
    deciding = (__version__, embedder, settings.search_fusion, settings.store_personal)
    return hashlib.sha256(msgspec.json.encode(deciding)).hexdigest()


def local_url(url: str) -> str:
    """The URL of a node for processes of the same machine; one that listens everywhere is named by no address."""
    return url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")


@contextmanager
def publish(database: Path, there: NodeAddress) -> Iterator[bool]:
    """Say where the node of `database` is, for as long as the block runs.

    False where another node has said so already, or the folder cannot be written to: then nobody is told.
    """
    path = database.with_name(database.name + _SUFFIX)
    for _ in range(_ATTEMPTS):
        try:
            handle = os.open(path, os.O_RDWR | os.O_CREAT | getattr(os, "O_NOFOLLOW", 0), 0o600)
        except OSError:
            break
        try:
            with file_lock.try_lock(handle) as mine:
                if mine and _is(handle, path):
                    os.fchmod(handle, 0o600)
                    os.ftruncate(handle, 0)
                    os.write(handle, msgspec.json.encode(there))
                    try:
                        yield True
                    finally:
                        with suppress(OSError):
                            path.unlink()
                    return
        finally:
            os.close(handle)
        time.sleep(_PAUSE_SECONDS)  # somebody looked whether it is locked
    yield False


def find_node(database: Path) -> NodeAddress | None:
    """Where a node serves `database` now; None where none does, or nobody but the owner could have said so."""
    path = database.with_name(database.name + _SUFFIX)
    try:
        handle = os.open(path, os.O_RDWR | getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0))
    except OSError:
        return None
    try:
        if not _is_private(os.fstat(handle)):
            return None
        with file_lock.try_lock(handle) as mine:
            if mine:
                return None  # whoever wrote it is gone
        os.lseek(handle, 0, os.SEEK_SET)
        return msgspec.json.decode(os.read(handle, WHEREABOUTS_BYTES_MAX), type=NodeAddress)
    except (OSError, msgspec.DecodeError):
        return None
    finally:
        os.close(handle)


def find_port_record(url: str) -> Path | None:
    """Where a cluster's member publishes itself by port, for `publish` and `find_node`; None without a private place.

    It lets the user who runs a member read its status by `--url` alone, before any API key exists.
    """
    import tempfile  # slow to import, and most commands load this module

    if os.name != "posix":
        return None
    try:
        folder = Path(tempfile.gettempdir()) / f"cortex-members-{os.geteuid()}"
        folder.mkdir(mode=0o700, exist_ok=True)
        status = folder.lstat()
    except OSError:
        return None
    private = stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid() and not status.st_mode & 0o077
    name = hashlib.sha256(url.rstrip("/").replace("//localhost:", "//127.0.0.1:").encode()).hexdigest()[:16]
    return folder / name if private else None


def _is(handle: int, path: Path) -> bool:
    """Whether an open file still has its name: another node may have ended and removed it."""
    try:
        return os.path.samestat(os.fstat(handle), path.stat())
    except OSError:
        return False


def _is_private(found: os.stat_result) -> bool:
    if os.name != "posix":
        return stat.S_ISREG(found.st_mode)
    return stat.S_ISREG(found.st_mode) and found.st_uid == os.geteuid() and not found.st_mode & 0o077
