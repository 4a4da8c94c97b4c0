"""Writing files that others read: whole or not at all, never over what is there, readable by their owner only."""

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from cortex.errors import Conflict, Invalid, Unavailable

BOM = b"\xef\xbb\xbf"  # the byte order mark that some programs of Windows put before a text
# Between the name of a file that is being written and eight characters: nobody else's files are called so.
UNFINISHED = ".cortex-"


def stat_or_none(path: Path) -> os.stat_result | None:
    """What `path` leads to; None where that is nothing. `Path.exists` raises where a folder may not be entered.

    Raises Unavailable where it cannot be seen, Invalid for a text that is no path.
    """
    try:
        return path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise Unavailable(
            f"{path} cannot be reached ({error.strerror})", "make its folder accessible, or give another path"
        ) from None
    except ValueError:
        raise Invalid(f"{str(path)!r} is not a path", "leave the NUL character out") from None


def is_url(location: str) -> bool:
    """Whether it begins with a scheme such as `s3://`. A single letter is a drive of Windows."""
    if location.lower().startswith("s3:"):
        return True  # also without its slashes: a backup meant for a bucket must not become a plain local file
    scheme, separator, _ = location.partition("://")
    return bool(separator) and len(scheme) > 1 and scheme.isalnum()


def names_folder(location: str) -> bool:
    """Whether it ends with a slash, or is a folder that exists."""
    return location.endswith(("/", os.sep)) or os.path.isdir(location)  # noqa: PTH112 - Path.is_dir may raise


def read_start(path: Path, most: int) -> bytes:
    """The first `most` bytes of a regular file. A pipe or a device is an OSError too: it could keep us waiting."""
    # Not `os.fdopen`: it leaves the descriptor open when it refuses a folder.
    with open(path, "rb", opener=lambda name, flags: os.open(name, flags | getattr(os, "O_NONBLOCK", 0))) as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise OSError(errno.EINVAL, "not a regular file")
        return file.read(most)


@contextmanager
def new_file_at(target: Path) -> Iterator[Path]:
    """An empty file (mode 0600) to be filled, which takes the name `target`, synced, when the block ends well.

    Otherwise nothing is left. Raises Conflict where `target` exists, Unavailable where it cannot be written.
    """
    refuse_existing(target)
    try:
        temporary = _temporary(target)
    except OSError as error:
        raise Unavailable(f"{target.parent} cannot be written ({error.strerror})", "give another folder") from None
    try:
        yield temporary
        # Windows syncs no handle that may not write.
        with temporary.open("rb+") as written:
            os.fsync(written.fileno())
        _take_name(temporary, target)
    except OSError as error:
        raise Unavailable(
            f"{target} cannot be written ({error.strerror})", "free space or give another place"
        ) from None
    finally:
        temporary.unlink(missing_ok=True)


@contextmanager
def new_file(target: Path) -> Iterator[BinaryIO]:
    """As `new_file_at`, open for writing."""
    with new_file_at(target) as temporary, temporary.open("wb") as file:
        yield file


@contextmanager
def new_folder(target: Path) -> Iterator[Path]:
    """An empty folder to be filled, which takes the name `target` when the block ends well.

    Otherwise nothing is left. Raises as `new_file_at` does.
    """
    import shutil  # slow to import, and hooks that only read need neither
    import tempfile

    refuse_existing(target)
    try:
        temporary = Path(tempfile.mkdtemp(prefix=f".{target.name}.", dir=target.parent))
        try:
            yield temporary
            temporary.rename(target)
        finally:
            shutil.rmtree(temporary, ignore_errors=True)
    except OSError as error:
        raise Unavailable(f"{target} cannot be written ({error.strerror})", "give another place") from None


def write_whole(target: Path, content: bytes) -> None:
    """Write `content` as the new file `target`."""
    with new_file(target) as file:
        file.write(content)


def replace_whole(target: Path, content: bytes) -> None:
    """Write `content` as the file `target` (mode 0600) in place of what is there. Raises OSError."""
    with replace_file(target) as file:
        file.write(content)


@contextmanager
def replace_file(target: Path, check: Callable[[], None] = lambda: None) -> Iterator[BinaryIO]:
    """A file (mode 0600) to be filled, which takes the place of `target`, synced, when the block ends well.

    `check` is called right before that: if it raises, `target` stays. Raises OSError.
    """
    temporary = _temporary(target)
    try:
        with temporary.open("wb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        check()
        temporary.replace(target)
        sync_folder(target.parent)
    finally:
        temporary.unlink(missing_ok=True)


def refuse_existing(target: Path) -> None:
    """Raise Conflict if something has the name `target`."""
    if stat_or_none(target) is not None or target.is_symlink():
        raise _exists(target)


def sync_folder(folder: Path) -> None:
    """Make a new name in `folder` last. Where folders cannot be opened (Windows) the system does it by itself."""
    if os.name != "posix":
        return
    handle = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def _exists(target: Path) -> Conflict:
    return Conflict(f"{target} exists already", "give another name, or remove it first")


def _temporary(target: Path) -> Path:
    import tempfile  # as in `new_folder`

    handle, name = tempfile.mkstemp(prefix=f".{target.name}{UNFINISHED}", dir=target.parent)
    os.close(handle)
    return Path(name)


def _take_name(temporary: Path, target: Path) -> None:
    """Give a file its name, and make that last. A hard link refuses an existing target, which a rename replaces."""
    try:
        linked = _linked(temporary, target)
        if not linked:
            # The name is taken by an empty file first: for a moment it is not whole, but it is nobody else's.
            os.close(os.open(target, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    except FileExistsError:
        raise _exists(target) from None
    try:
        if not linked:
            temporary.replace(target)
        sync_folder(target.parent)
    except OSError:
        target.unlink(missing_ok=True)
        raise


def _linked(temporary: Path, target: Path) -> bool:
    """False where the file system has no hard links, as exFAT; each says so in another way."""
    try:
        os.link(temporary, target)
    except FileExistsError:
        raise
    except OSError:
        return False
    return True
