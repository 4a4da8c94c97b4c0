"""Files of others that Cortex changes: written whole, and put back as they were.

While a file holds what Cortex wrote, its earlier bytes come back. Where somebody changed it since, our part alone is
taken out.
"""

import contextlib
import glob
import os
import stat
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.base.system import files
from cortex.errors import Conflict, CortexError, Invalid, TooLarge, Unavailable
from cortex.integrations import file_backup
from cortex.settings import project_detection

# A configuration file of a program in which agents work. Claude Code keeps its state in the same file.
HOST_FILE_BYTES_MAX = 64 << 20
# After this long without a sign of life Claude Code takes over a lock on its configuration.
HOST_LOCK_SECONDS = 10
HOST_LOCK_PAUSE_SECONDS = 0.05

_BY_HAND = "add by hand what `cortex install --dry-run` shows"


class FileEdit(NamedTuple):
    """What Cortex has in one file. `put` writes it into a text, `take` takes it out again, told what was there before.

    Both give the text itself where there is nothing to do. `says` is what the host reads in a text; it raises Invalid
    for what the host would not read. `lock` is a folder that the host makes for as long as it writes the file. `marked`
    says whether the host reads a file that begins with a byte order mark.

    `withdraw` works like `take` and runs before `put`, for parts that are no longer wanted. `granted` records what
    Cortex has allowed in the file afterwards; None leaves that record as it is.
    """

    path: Path
    put: Callable[[str], str]
    take: Callable[[str, str], str]
    says: Callable[[str], object]
    lock: Path | None = None
    marked: bool = True
    withdraw: Callable[[str, str], str] | None = None
    granted: file_backup.GrantRecord | None = None


class FileChange(NamedTuple):
    """A file as it was found, as it is to be, and as it was before Cortex came; None where there is none."""

    path: Path
    found: bytes | None
    after: bytes | None
    before: bytes | None
    lock: Path | None
    granted: file_backup.GrantRecord | None = None


def add_part(home: Path, edit: FileEdit) -> FileChange:
    """The file with our part in it.

    Raises Invalid where the host would not read it, Conflict where our part does not fit, Unavailable where it is
    read-only.
    """
    target = project_detection.resolve_path(edit.path)
    found = _read(target)
    with name_file_in_errors(target):
        text, mark = _text(found, marked=edit.marked)
        edit.says(text)
        before = _before(home, edit, target, found)
        bare, _ = _text(before)
        after = edit.put(text if edit.withdraw is None else edit.withdraw(text, bare))
        without = edit.take(after, bare)
        if edit.says(without) != edit.says(bare):
            raise Conflict("it cannot be changed without changing what else it says", _BY_HAND)
    is_withdrawn = edit.withdraw is not None and without == after
    content = before if is_withdrawn else mark + after.encode()
    return _allowed(FileChange(target, found, content, before, edit.lock, edit.granted))


def remove_part(home: Path, edit: FileEdit) -> FileChange:
    """The file as it was before our part came into it, or where it was changed since without that part.

    Raises Unavailable where it is read-only.
    """
    target = project_detection.resolve_path(edit.path)
    found = _read(target)
    with name_file_in_errors(target):
        after = _before(home, edit, target, found)
    return _allowed(FileChange(target, found, after, after, edit.lock))


def write(home: Path, change: FileChange, *, private: bool) -> None:
    """Make the change, and remember what was before. A new file is `private` to its owner, or as others are.

    Raises Unavailable where the file cannot be written, Conflict where it was changed since it was read.
    """
    target = change.path
    _remove_unfinished(target)
    _remove_unfinished(file_backup.copy_path(home, target))
    try:
        if change.found != change.after:
            _write(home, change, private=private)
        if change.after == change.before:
            file_backup.delete(home, target)
        elif change.granted is not None:
            file_backup.save_granted(home, target, change.granted)
    except OSError as error:
        raise Unavailable(f"{target} cannot be written ({error.strerror})", "see who may write there") from None


def _write(home: Path, change: FileChange, *, private: bool) -> None:
    target = change.path
    folders = [folder for folder in (target.parent, *target.parent.parents) if not folder.exists()]
    target.parent.mkdir(parents=True, exist_ok=True)
    with _alone(change.lock):
        if change.after is None:
            _check_unchanged(change)
            target.unlink()
            return
        known = file_backup.load(home, target)
        if change.after != change.before:
            file_backup.save(home, target, change.before, change.after, folders, private=private)
        # Before the file: a process that is killed in between must not leave a permission that nobody removes.
        if change.granted is not None and change.granted.tools:
            file_backup.save_granted(home, target, change.granted)
        try:
            _replace(change, change.after, private=private)
        except (CortexError, OSError):
            if known is None:
                file_backup.delete(home, target)
            raise


def _remove_unfinished(target: Path) -> None:
    """Remove what processes left that were killed while they wrote the file: it may hold all that the file does."""
    for path in target.parent.glob(f".{glob.escape(target.name)}{files.UNFINISHED}*"):
        with contextlib.suppress(OSError):
            if time.time() - path.stat().st_mtime > HOST_LOCK_SECONDS:  # else somebody may be at work in it
                path.unlink()


def _check_unchanged(change: FileChange) -> None:
    if _read(change.path) != change.found:
        raise Conflict(f"{change.path} was changed by another program just now", "do it again")


def text_of(path: Path, *, marked: bool = True) -> str | None:
    """What a file says; None where there is none. `marked` is as in FileEdit.

    Raises Invalid, TooLarge or Unavailable where it cannot be read.
    """
    target = project_detection.resolve_path(path)
    found = _read(target)
    with name_file_in_errors(target):
        return None if found is None else _text(found, marked=marked)[0]


def _allowed(change: FileChange) -> FileChange:
    """The change, unless its file is read-only: renaming another one over it would work, but is not what that means."""
    before = None if change.found == change.after else files.stat_or_none(change.path)
    if before is not None and not before.st_mode & stat.S_IWUSR:
        raise Unavailable(f"{change.path} is read-only", f"make it writable, or {_BY_HAND}")
    return change


def _before(home: Path, edit: FileEdit, target: Path, found: bytes | None) -> bytes | None:
    """What the file would be had Cortex never come."""
    if found is None:
        return None
    known = file_backup.load(home, target)
    if known is not None and known.written == file_backup.digest(found):
        return known.content
    was = None if known is None else known.content
    text, mark = _text(found)
    without = edit.take(text, _text(was)[0])
    if without == text:
        return found
    # What is left of a file that was not there is nothing, also where it is a pair of braces.
    empty = not without.strip() or (known is not None and edit.says(without) == edit.says(""))
    return None if was is None and empty else mark + without.encode()


def _replace(change: FileChange, content: bytes, *, private: bool) -> None:
    """Write the file with the rights and the owner that it had."""
    before = files.stat_or_none(change.path)
    # Writing takes a while, in which its program may write it too.
    with files.replace_file(change.path, partial(_check_unchanged, change)) as file:
        file.write(content)
        if os.name == "posix":
            os.fchmod(file.fileno(), (0o600 if private else 0o644) if before is None else stat.S_IMODE(before.st_mode))
            if before is not None and before.st_uid != os.geteuid():
                with contextlib.suppress(PermissionError):
                    os.fchown(file.fileno(), before.st_uid, before.st_gid)


@contextlib.contextmanager
def _alone(lock: Path | None) -> Iterator[None]:
    """Hold the host's lock. One whose holder was silent for HOST_LOCK_SECONDS is taken over, as hosts do.

    Raises Unavailable where it is held for longer than that.
    """
    if lock is None:
        yield
        return
    until = time.monotonic() + 2 * HOST_LOCK_SECONDS
    while not _made(lock):
        if time.monotonic() > until:
            raise Unavailable(f"{lock} is held by another program", "end that, then do this again")
        time.sleep(HOST_LOCK_PAUSE_SECONDS)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):  # taken over by somebody who found us too slow
            lock.rmdir()


def _made(lock: Path) -> bool:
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
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise Unavailable(f"{target} cannot be read ({error.strerror})", "see who may read it") from None
    if len(data) > HOST_FILE_BYTES_MAX:
        raise TooLarge(f"{target} is larger than {HOST_FILE_BYTES_MAX} bytes", _BY_HAND)
    return data


def _text(data: bytes | None, *, marked: bool = True) -> tuple[str, bytes]:
    """The text, and the byte order mark before it. Raises Invalid for a mark where there may be none."""
    mark = files.BOM if (data or b"").startswith(files.BOM) else b""
    if mark and not marked:
        raise Invalid("line 1: a byte order mark, which this program does not read", "save it as UTF-8 without one")
    try:
        return (data or b"").removeprefix(mark).decode(), mark
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise Invalid(f"line {line}: not UTF-8", "save it as UTF-8") from None


@contextlib.contextmanager
def name_file_in_errors(target: Path) -> Iterator[None]:
    """Errors within say which file they speak of."""
    try:
        yield
    except CortexError as error:
        raise type(error)(f"{target}: {error.message}", error.hint) from None
