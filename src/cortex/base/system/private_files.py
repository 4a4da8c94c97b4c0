"""Files that hold secrets. They are written atomically, and read only if other users have no access."""

import os
import shlex
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.base.system import files
from cortex.base.system.file_lock import hold_lock
from cortex.errors import Conflict, NotFound, Unavailable

OLD_KEYS_MAX = 1_000
KEY_FILE_BYTES_MAX = 2 << 10
# The maximum number of times to reopen a receipts file after another process replaces it.
RECEIPT_TRIES_MAX = 1_000

_OTHERS = stat.S_IRWXG | stat.S_IRWXO


def read(path: Path, absent_hint: str) -> str:
    """Return the stripped text of a small file that only its owner may open. Raises NotFound or Unavailable."""
    try:
        handle = os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0))
    except FileNotFoundError, NotADirectoryError:
        raise NotFound(f"{path} does not exist", absent_hint) from None
    except OSError as error:
        raise _make_read_error(path, error) from None
    try:
        # Check the open handle, since the path could point to another file by now.
        mode = os.fstat(handle).st_mode
        if not stat.S_ISREG(mode):
            raise Unavailable(f"{path} is not a regular file", "move it away, or choose another path")
        _refuse_open_to_others(path, mode)
        content = os.read(handle, KEY_FILE_BYTES_MAX)
    except OSError as error:
        raise _make_read_error(path, error) from None
    finally:
        os.close(handle)
    return content.decode("ascii", "replace").strip()


def make_folder(folder: Path) -> None:
    """Create a folder and its parents with mode 0700. `mkdir(parents=True)` would leave the parents open to all."""
    missing: list[Path] = []
    while files.stat_or_none(folder) is None and folder != folder.parent:
        missing.append(folder)
        folder = folder.parent
    try:
        for new_folder in reversed(missing):
            new_folder.mkdir(mode=0o700, exist_ok=True)
            files.sync_folder(new_folder.parent)
    except OSError as error:
        raise Unavailable(f"cannot create {new_folder} ({error.strerror})", "make its parent folder writable") from None


def make(path: Path, text: str) -> None:
    """Atomically create the file `path` (mode 0600) and its folders (0700). Raises Conflict if it exists."""
    make_folder(path.parent)
    files.write_atomically(path, text.encode("ascii"))


def replace(path: Path, text: str) -> None:
    try:
        files.replace_atomically(path, text.encode("ascii"))
    except OSError as error:
        raise Unavailable(
            f"cannot replace {path} ({error.strerror}); the file is unchanged",
            "free some disk space, or make its folder writable",
        ) from None


@contextmanager
def lock_exclusively(path: Path) -> Iterator[None]:
    """Block other writers of `path`. The lock is on a separate file, because `path` itself gets replaced."""
    lock = path.with_name(f"{path.name}.lock")
    try:
        handle = os.open(lock, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Unavailable(f"cannot open {lock} ({error.strerror})", "make its folder writable") from None
    with ExitStack() as stack:
        stack.callback(os.close, handle)
        try:
            stack.enter_context(hold_lock(handle, path))
        except OSError as error:
            raise Unavailable(
                f"cannot lock {lock} ({error.strerror})", "store keys on a file system that supports locks"
            ) from None
        yield


@contextmanager
def open_locked(path: Path, flags: int, absent_hint: str) -> Iterator[int]:
    """Open and lock a file, so that no other process appends to it or replaces it meanwhile.

    The lock is on the file itself. Raises NotFound and Unavailable like `open_private`.
    """
    with open_for_replacing(path, flags, absent_hint) as (handle, _):
        yield handle


@contextmanager
def open_for_replacing(path: Path, flags: int, absent_hint: str) -> Iterator[tuple[int, Callable[[], None]]]:
    """Like `open_locked`, but also yield a function to call after the last read and before replacing the file.

    Windows cannot replace an open file. There the function closes it, and a lock on a second file keeps writers out.
    """
    with ExitStack() as stack:
        if sys.platform == "win32":
            # Without the lock, opening the file fails while its holder replaces it. Do so only to create the folder,
            # or to report that the file is missing.
            if not os.path.exists(path.parent if flags & os.O_CREAT else path):  # noqa: PTH110 - it never raises
                os.close(open_private(path, flags, absent_hint))
            resolved = path.resolve()
            stack.enter_context(lock_exclusively(resolved.with_name(f".{resolved.name}")))
        for _ in range(RECEIPT_TRIES_MAX):
            with ExitStack() as opened:
                handle = open_private(path, flags, absent_hint)
                opened.callback(os.close, handle)
                opened.enter_context(hold_lock(handle, path))
                # The previous holder of the lock may have replaced the file, leaving this handle on a deleted one.
                if _is_same_file(handle, path):
                    yield handle, opened.close if sys.platform == "win32" else lambda: None
                    return
    raise Unavailable(f"cannot lock {path}: another process keeps replacing it", "find and stop that process")


def open_private(path: Path, flags: int, absent_hint: str) -> int:
    """Open a regular file. With O_CREAT, create its folders too.

    O_NONBLOCK prevents a pipe from blocking the call.
    """
    flags |= getattr(os, "O_NONBLOCK", 0) | files.BINARY
    try:
        if flags & os.O_CREAT:
            make_folder(path.parent)
        handle = os.open(path, flags, 0o600)
    except FileNotFoundError, NotADirectoryError:
        raise NotFound(f"{path} does not exist", absent_hint) from None
    except OSError as error:
        raise Unavailable(f"cannot open {path} ({error.strerror})", "check who owns it") from None
    if not stat.S_ISREG(os.fstat(handle).st_mode):
        os.close(handle)
        raise Unavailable(f"{path} is not a regular file", "move it away")
    return handle


def locate_next_key(path: Path) -> Path:
    return path.with_name(f"{path.name}.next")


def take_next(path: Path, *, keep_old: bool) -> None:
    """Atomically replace `path` with the pending key. With `keep_old`, first save the old key as `path`.<n>."""
    if keep_old:
        _save_old_key(path)
    try:
        files.move_file(locate_next_key(path), path)
        files.sync_folder(path.parent)
    except OSError as error:
        raise Unavailable(
            f"cannot replace {path} with {locate_next_key(path)} ({error.strerror})",
            "make its folder writable, then try again",
        ) from None


def list_old_keys(path: Path) -> list[Path]:
    numbered = (path.with_name(f"{path.name}.{number}") for number in range(OLD_KEYS_MAX, 0, -1))
    return [old_key for old_key in numbered if files.stat_or_none(old_key) is not None]


def put_back(path: Path, old_key: Path) -> Path:
    """Atomically restore an old key to `path`. Return the path at which the replaced key was saved."""
    text = read(old_key, "look for another old key in the same folder")
    newer = _save_old_key(path)
    replace(path, f"{text}\n")
    return newer


def refuse_link(path: Path) -> None:
    """Raise Conflict if `path` is a symbolic link. Replacing it would leave the old key at the link's target."""
    if path.is_symlink():
        raise Conflict(f"{path} is a symbolic link", "rotate the file that it points to, and keep both in one folder")


def _is_same_file(handle: int, path: Path) -> bool:
    at = files.stat_or_none(path)
    return at is not None and os.path.samestat(at, os.fstat(handle))


def _make_read_error(path: Path, error: OSError) -> Unavailable:
    return Unavailable(f"cannot read {path} ({error.strerror})", "check who owns it")


def _refuse_open_to_others(path: Path, mode: int) -> None:
    if os.name == "posix" and mode & _OTHERS:
        raise Unavailable(
            f"the private key {path} is accessible to other users (mode {stat.S_IMODE(mode):04o})",
            f"run: chmod 600 {shlex.quote(str(path))}",
        )


def _save_old_key(path: Path) -> Path:
    """Save a copy under the first free number. An identical copy, as left by a crashed rotation, is reused."""
    try:
        content = files.read_start(path, KEY_FILE_BYTES_MAX)
    except OSError as error:
        raise _make_read_error(path, error) from None
    for number in range(1, OLD_KEYS_MAX + 1):
        copy = path.with_name(f"{path.name}.{number}")
        try:
            files.write_atomically(copy, content)
            return copy
        except Conflict:
            if _has_content(copy, content):
                return copy
    raise Unavailable(f"too many old keys next to {path} (the limit is {OLD_KEYS_MAX})", "move some of them away")


def _has_content(path: Path, content: bytes) -> bool:
    try:
        return files.read_start(path, len(content) + 1) == content
    except OSError:
        return False
