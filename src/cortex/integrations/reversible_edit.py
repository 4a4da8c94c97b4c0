"""Atomic, reversible edits of other programs' configuration files.

If a file still has the content that Cortex wrote, undoing restores its original bytes. If it was changed since, only
Cortex's part is removed.
"""

import contextlib
import glob
import os
import stat
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.base.system import files
from cortex.errors import Conflict, CortexError, Invalid, TooLarge, Unavailable
from cortex.integrations import file_backup
from cortex.settings import project_detection

# The limit is high because Claude Code keeps its state in its configuration file.
HOST_FILE_BYTES_MAX = 64 << 20
# Claude Code takes over a lock on its configuration that has not been refreshed for this long.
HOST_LOCK_SECONDS = 10
HOST_LOCK_PAUSE_SECONDS = 0.05

_BY_HAND = "make the changes that `cortex install --dry-run` shows by hand"


class FileEdit(NamedTuple):
    """Cortex's part of one file.

    `put` adds the part to a text. `take` removes it, given the file's original text. Both return the text unchanged if
    there is nothing to do. `withdraw` works like `take` and runs before `put`, for parts that are no longer wanted.
    `says` parses a text as the client would, and raises Invalid if the client could not.

    `lock` is a folder that the client creates while it writes the file. `marked` is true if the client accepts a byte
    order mark. `granted` records the tools that Cortex has allowed in the file afterwards, and None leaves that record
    unchanged. `is_shared` is true if several clients may use the same part.
    """

    path: Path
    put: Callable[[str], str]
    take: Callable[[str, str], str]
    says: Callable[[str], object]
    lock: Path | None = None
    marked: bool = True
    withdraw: Callable[[str, str], str] | None = None
    granted: file_backup.GrantRecord | None = None
    is_shared: bool = False


class FileChange(NamedTuple):
    """A file's current content, new content, and content before Cortex changed it. None means no file."""

    path: Path
    found: bytes | None
    after: bytes | None
    before: bytes | None
    lock: Path | None
    granted: file_backup.GrantRecord | None = None


def add_part(home: Path, edit: FileEdit) -> FileChange:
    """Plan the change that adds Cortex's part to a file.

    Raises Invalid if the client could not parse the file, Conflict if the part cannot be added safely, and Unavailable
    if the file is read-only.
    """
    target = project_detection.resolve_path(edit.path)
    current = _read(target)
    with name_file_in_errors(target):
        text, mark = _decode(current, marked=edit.marked)
        edit.says(text)
        before = _find_original(home, edit, target, current)
        original_text, _ = _decode(before)
        after = edit.put(text if edit.withdraw is None else edit.withdraw(text, original_text))
        removed = edit.take(after, original_text)
        if edit.says(removed) != edit.says(original_text):
            raise Conflict("cannot edit the file without changing its other settings", _BY_HAND)
    is_withdrawn = edit.withdraw is not None and removed == after
    content = before if is_withdrawn else mark + after.encode()
    return _check_writable(FileChange(target, current, content, before, edit.lock, edit.granted))


def remove_part(home: Path, edit: FileEdit) -> FileChange:
    """Plan the change that restores a file, or that removes only Cortex's part if the file has changed since.

    Raises Unavailable if the file is read-only.
    """
    target = project_detection.resolve_path(edit.path)
    current = _read(target)
    with name_file_in_errors(target):
        after = _find_original(home, edit, target, current)
    return _check_writable(FileChange(target, current, after, after, edit.lock))


def write(home: Path, change: FileChange, *, private: bool) -> None:
    """Apply a change and back up the original. With `private`, a new file is readable only by its owner.

    Raises Unavailable if the file cannot be written, and Conflict if it changed since it was read.
    """
    target = change.path
    _remove_unfinished(target)
    _remove_unfinished(file_backup.locate_copy(home, target))
    try:
        if change.found != change.after:
            _write(home, change, private=private)
        if change.after == change.before:
            file_backup.delete(home, target)
        elif change.granted is not None:
            file_backup.save_granted(home, target, change.granted)
    except OSError as error:
        raise Unavailable(f"cannot write {target} ({error.strerror})", "check its permissions") from None


def _write(home: Path, change: FileChange, *, private: bool) -> None:
    target = change.path
    folders = [folder for folder in (target.parent, *target.parent.parents) if not folder.exists()]
    target.parent.mkdir(parents=True, exist_ok=True)
    with _hold_client_lock(change.lock):
        if change.after is None:
            _check_unchanged(change)
            target.unlink()
            return
        backup = file_backup.load(home, target)
        if change.after != change.before:
            file_backup.save(home, target, change.before, change.after, folders, private=private)
        # Record the permission before writing the file. Otherwise a crash could leave a permission that is never
        # removed.
        if change.granted is not None and change.granted.tools:
            file_backup.save_granted(home, target, change.granted)
        try:
            _replace(change, change.after, private=private)
        except CortexError, OSError:
            if backup is None:
                file_backup.delete(home, target)
            raise


def _remove_unfinished(target: Path) -> None:
    """Remove the temporary files that killed processes left behind, since they may hold the file's secrets."""
    for path in target.parent.glob(f".{glob.escape(target.name)}{files.UNFINISHED}*"):
        with contextlib.suppress(OSError):
            if time.time() - path.stat().st_mtime > HOST_LOCK_SECONDS:  # a newer one may still be in use
                path.unlink()


def _check_unchanged(change: FileChange) -> None:
    if _read(change.path) != change.found:
        raise Conflict(f"{change.path} was just changed by another program", "try again")


def read_text(path: Path, *, marked: bool = True) -> str | None:
    """Return a file's text, or None if it is missing. `marked` is as in FileEdit.

    Raises Invalid, TooLarge or Unavailable if it cannot be read.
    """
    target = project_detection.resolve_path(path)
    content = _read(target)
    with name_file_in_errors(target):
        return None if content is None else _decode(content, marked=marked)[0]


def _check_writable(change: FileChange) -> FileChange:
    """Return the change, or raise if the file is read-only. Replacing it would override the user's choice."""
    before = None if change.found == change.after else files.stat_or_none(change.path)
    if before is not None and not before.st_mode & stat.S_IWUSR:
        raise Unavailable(f"{change.path} is read-only", f"make it writable, or {_BY_HAND}")
    return change


def _find_original(home: Path, edit: FileEdit, target: Path, current: bytes | None) -> bytes | None:
    if current is None:
        return None
    backup = file_backup.load(home, target)
    if backup is not None and backup.written == file_backup.compute_digest(current):
        return backup.content
    original = None if backup is None else backup.content
    text, mark = _decode(current)
    remainder = edit.take(text, _decode(original)[0])
    if remainder == text:
        return current
    # If Cortex created the file and it is now empty or just `{}`, delete it.
    empty = not remainder.strip() or (backup is not None and "".join(remainder.split()) == "{}")
    return None if original is None and empty else mark + remainder.encode()


def _replace(change: FileChange, content: bytes, *, private: bool) -> None:
    before = files.stat_or_none(change.path)
    # Check again just before replacing, because the client may write the file in the meantime.
    with files.replace_file(change.path, partial(_check_unchanged, change)) as file:
        file.write(content)
        if sys.platform != "win32":
            os.fchmod(file.fileno(), (0o600 if private else 0o644) if before is None else stat.S_IMODE(before.st_mode))
            if before is not None and before.st_uid != os.geteuid():
                with contextlib.suppress(PermissionError):
                    os.fchown(file.fileno(), before.st_uid, before.st_gid)


@contextlib.contextmanager
def _hold_client_lock(lock: Path | None) -> Iterator[None]:
    """Hold the client's lock. Like the client, take over a lock that was not refreshed for HOST_LOCK_SECONDS.

    Raises Unavailable if another program keeps holding it.
    """
    if lock is None:
        yield
        return
    deadline = time.monotonic() + 2 * HOST_LOCK_SECONDS
    while not _try_lock(lock):
        if time.monotonic() > deadline:
            raise Unavailable(f"{lock} is held by another program", "close that program, then try again")
        time.sleep(HOST_LOCK_PAUSE_SECONDS)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):  # another process took the lock over as stale
            lock.rmdir()


def _try_lock(lock: Path) -> bool:
    try:
        lock.mkdir()
    except FileExistsError:
        with contextlib.suppress(OSError):
            if time.time() - lock.stat().st_mtime > HOST_LOCK_SECONDS:
                lock.rmdir()
        return False
    return True


def _read(target: Path) -> bytes | None:
    try:
        data = files.read_start(target, HOST_FILE_BYTES_MAX + 1)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise Unavailable(f"cannot read {target} ({error.strerror})", "check its permissions") from None
    if len(data) > HOST_FILE_BYTES_MAX:
        raise TooLarge(f"{target} is larger than {HOST_FILE_BYTES_MAX} bytes", _BY_HAND)
    return data


def _decode(data: bytes | None, *, marked: bool = True) -> tuple[str, bytes]:
    """Return the text and its byte order mark. Raises Invalid if there is a mark and `marked` is false."""
    mark = files.BOM if (data or b"").startswith(files.BOM) else b""
    if mark and not marked:
        raise Invalid(
            "line 1: the file starts with a byte order mark, which this client cannot read",
            "save it as UTF-8 without one",
        )
    try:
        return (data or b"").removeprefix(mark).decode(), mark
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise Invalid(f"line {line}: not UTF-8", "save it as UTF-8") from None


@contextlib.contextmanager
def name_file_in_errors(target: Path) -> Iterator[None]:
    try:
        yield
    except CortexError as error:
        raise type(error)(f"{target}: {error.message}", error.hint) from None
