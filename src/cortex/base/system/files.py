"""Atomic, durable file writes. The files are created readable by their owner only."""

import errno
import os
import stat
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, AnyStr, BinaryIO

from cortex.errors import Conflict, Invalid, Unavailable

BOM = b"\xef\xbb\xbf"  # the byte order mark that some Windows programs write before a text
# The marker in the names of temporary files: `.NAME.cortex-XXXXXXXX`. No other program uses such names.
UNFINISHED = ".cortex-"
# A flag for `os.open`. Without it Windows translates line ends, and cuts a final Ctrl-Z off a file opened for update.
BINARY: int = getattr(os, "O_BINARY", 0)
# Windows cannot rename or delete a file that another process has open. Readers and virus scanners close it soon.
IN_USE_SECONDS = 2
_IN_USE_POLL_SECONDS = 0.01
_BLOCK_BYTES = 1 << 20
_NO_LINKS = (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS)
# ERROR_INVALID_FUNCTION on FAT, ERROR_NOT_SUPPORTED, and ERROR_PRIVILEGE_NOT_HELD without Developer Mode.
_NO_LINKS_ON_WINDOWS = (1, 50, 1314)


def stat_or_none(path: Path) -> os.stat_result | None:
    """Return the status of `path`, or None if it is missing.

    Raises Unavailable if the path is inaccessible (`Path.exists` returns False), and Invalid if it is
    malformed.
    """
    try:
        return path.stat()
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise Unavailable(
            f"cannot access {path} ({error.strerror})", "make its folder accessible, or use another path"
        ) from None
    except ValueError:
        raise Invalid(f"invalid path {str(path)!r}", "remove the NUL character") from None


def refuse_unreadable(folder: Path, pattern: str) -> None:
    """Raise Unavailable if `folder.glob(pattern)` would silently skip a folder that it may not read."""
    if stat_or_none(folder) is None:
        return
    if not os.access(folder, os.R_OK | os.X_OK):
        raise Unavailable(f"cannot read {folder} (Permission denied)", "make it accessible, and try again")
    first, _, rest = pattern.partition("/")
    if rest:
        for child in folder.glob(f"{first}/"):
            refuse_unreadable(child, rest)


def measure_file(path: Path) -> int:
    """Return the size of a file, or 0 if it is missing."""
    status = stat_or_none(path)
    return 0 if status is None else status.st_size


def locate_restore_plan(database: Path | str) -> str:
    """Return the path of the file that exists while a restore of a shared or private database is being installed."""
    return f"{str(database).removesuffix('.private')}.restoring"


def is_url(location: str) -> bool:
    """Check whether a location begins with a scheme such as `s3://`. A single letter is a Windows drive."""
    if location.lower().startswith("s3:"):
        return True  # Match even without the slashes, so that a backup meant for a bucket never becomes a local file.
    scheme, separator, _ = location.partition("://")
    return bool(separator) and len(scheme) > 1 and scheme.isalnum()


def is_folder_path(location: str) -> bool:
    return location.endswith(("/", os.sep)) or os.path.isdir(location)  # noqa: PTH112 - Path.is_dir may raise


def read_start(path: Path, max_bytes: int) -> bytes:
    """Read up to `max_bytes` from a regular file. A pipe or a device raises OSError, since reading could block."""
    # Not `os.fdopen`: it leaves the descriptor open when it refuses a folder.
    with open(path, "rb", opener=lambda name, flags: os.open(name, flags | getattr(os, "O_NONBLOCK", 0))) as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise OSError(errno.EINVAL, "not a regular file")
        return read_up_to(file, max_bytes)


def read_up_to[AnyStr: (bytes, str)](stream: IO[AnyStr], limit: int) -> AnyStr:
    """Read like `stream.read(limit)`, which would reserve memory for the whole limit even if the stream is short."""
    blocks = [stream.read(min(limit, _BLOCK_BYTES))]
    while len(blocks[-1]) == _BLOCK_BYTES:
        limit -= _BLOCK_BYTES
        blocks.append(stream.read(min(limit, _BLOCK_BYTES)))
    return blocks[0][:0].join(blocks)


@contextmanager
def create_file_at(target: Path) -> Iterator[Path]:
    """Yield the path of an empty temporary file (mode 0600), then sync it and rename it to `target`.

    If the block fails, nothing is left behind. Raises Conflict if `target` exists, and Unavailable if it cannot be
    written.
    """
    refuse_existing(target)
    try:
        temporary = _create_temporary(target)
    except OSError as error:
        raise Unavailable(f"cannot write to {target.parent} ({error.strerror})", "choose another folder") from None
    try:
        yield temporary
        # Windows can sync only a writable handle.
        with temporary.open("rb+") as written:
            sync_handle(written.fileno())
        _move_into_place(temporary, target)
    except OSError as error:
        raise Unavailable(
            f"cannot write {target} ({error.strerror})", "free some disk space, or choose another path"
        ) from None
    finally:
        remove_file(temporary)


@contextmanager
def create_file(target: Path) -> Iterator[BinaryIO]:
    with create_file_at(target) as temporary, temporary.open("wb") as file:
        yield file


@contextmanager
def create_folder(target: Path) -> Iterator[Path]:
    """Yield an empty temporary folder, then rename it to `target`.

    If the block fails, nothing is left behind. Raises the same errors as `create_file_at`.
    """
    import shutil  # both are slow to import, and read-only hooks need neither
    import tempfile

    refuse_existing(target)
    try:
        temporary = Path(tempfile.mkdtemp(prefix=f".{target.name}.", dir=target.parent))
        try:
            yield temporary
            _retry_while_in_use(lambda: temporary.rename(target))
        finally:
            shutil.rmtree(temporary, ignore_errors=True)
    except OSError as error:
        raise Unavailable(f"cannot write {target} ({error.strerror})", "choose another path") from None


def write_atomically(target: Path, content: bytes) -> None:
    with create_file(target) as file:
        file.write(content)


def replace_atomically(target: Path, content: bytes) -> None:
    """Replace `target` with a file (mode 0600) that contains `content`. Raises OSError."""
    with replace_file(target) as file:
        file.write(content)


@contextmanager
def replace_file(target: Path, check: Callable[[], None] = lambda: None) -> Iterator[BinaryIO]:
    """Yield a temporary file (mode 0600), then sync it and move it over `target`.

    `check` is called just before the move. If it raises, `target` is unchanged. Raises OSError.
    """
    temporary = _create_temporary(target)
    try:
        with temporary.open("wb") as file:
            yield file
            file.flush()
            sync_handle(file.fileno())
        check()
        move_file(temporary, target)
        sync_folder(target.parent)
    finally:
        remove_file(temporary)


def move_file(source: Path, target: Path) -> None:
    """Rename a file, replacing `target`. On Windows, wait briefly if either is open elsewhere. Raises OSError."""
    _retry_while_in_use(lambda: source.replace(target))


def remove_file(path: Path) -> None:
    """Delete a file if it exists. On Windows, wait briefly if it is open elsewhere. Raises OSError."""
    _retry_while_in_use(lambda: path.unlink(missing_ok=True))


def try_symlink(link: Path, target: Path | str) -> bool:
    """Create a symbolic link. Return False if this user or file system cannot. Raises OSError for other failures."""
    try:
        link.symlink_to(target, os.path.isdir(link.parent / target))  # noqa: PTH112 - Path.is_dir may raise
    except OSError as error:
        if getattr(error, "winerror", None) not in _NO_LINKS_ON_WINDOWS and error.errno not in _NO_LINKS:
            raise
    return link.is_symlink()


def write_link(link: Path, target: bytes) -> None:
    """Create a link of a git tree. If links are unavailable, write its target into a plain file, as git does."""
    if not try_symlink(link, os.fsdecode(target)):
        with link.open("xb") as file:
            file.write(target)


def refuse_existing(target: Path) -> None:
    """Raise Conflict if `target` exists, even as a broken link."""
    if stat_or_none(target) is not None or target.is_symlink():
        raise _make_exists_error(target)


def sync_folder(folder: Path) -> None:
    """Make new entries in `folder` durable. Windows cannot open folders, but makes their entries durable itself."""
    if os.name != "posix":
        return
    handle = os.open(folder, os.O_RDONLY)
    try:
        sync_handle(handle)
    finally:
        os.close(handle)


def _retry_while_in_use(change: Callable[[], object]) -> None:
    deadline = time.monotonic() + IN_USE_SECONDS
    while True:
        try:
            change()
            return
        except PermissionError:
            if sys.platform != "win32" or time.monotonic() > deadline:
                raise
        time.sleep(_IN_USE_POLL_SECONDS)


def _make_exists_error(target: Path) -> Conflict:
    return Conflict(f"{target} already exists", "choose another name, or remove it first")


def _create_temporary(target: Path) -> Path:
    import tempfile  # slow to import

    handle, name = tempfile.mkstemp(prefix=f".{target.name}{UNFINISHED}", dir=target.parent)
    os.close(handle)
    return Path(name)


def _move_into_place(temporary: Path, target: Path) -> None:
    """Give a file its final name durably. This uses a hard link, since a rename would replace an existing target."""
    try:
        linked = _try_link(temporary, target)
        if not linked:
            # Reserve the name with an empty file. The target is briefly empty, but no other file is overwritten.
            os.close(os.open(target, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    except FileExistsError:
        raise _make_exists_error(target) from None
    try:
        if not linked:
            move_file(temporary, target)
        sync_folder(target.parent)
    except OSError:
        target.unlink(missing_ok=True)
        raise


def _try_link(temporary: Path, target: Path) -> bool:
    """Create a hard link. Return False if the file system (e.g. exFAT) has none; the error code varies."""
    try:
        os.link(temporary, target)
    except FileExistsError:
        raise
    except OSError:
        return False
    return True


def sync_handle(handle: int) -> None:
    """Sync an open file or folder. On macOS, `fsync` alone would leave the data in the drive's cache."""
    if sys.platform == "darwin":
        import fcntl  # Windows has none

        with suppress(OSError):  # network and some other file systems lack it; `fsync` reports a real failure again
            fcntl.fcntl(handle, fcntl.F_FULLFSYNC)
            return
    os.fsync(handle)
