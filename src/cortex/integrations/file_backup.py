"""What files of others were before Cortex changed them, kept in its home until they are put back."""

import hashlib
import os
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.base.system import files
from cortex.memory.activity.installed import INSTALL_RECORDS_FOLDER as _FOLDER


class GrantRecord(Struct, frozen=True):
    """The tools that Cortex allowed in a file, and whether it has hooks there too. Other permissions are the user's."""

    tools: tuple[str, ...] = ()
    has_hooks: bool = False


_NO_GRANT = GrantRecord()


class FileBackup(NamedTuple):
    """A file before Cortex changed it, None where there was none, and the digest of what Cortex made of it."""

    content: bytes | None
    written: str
    granted: GrantRecord = _NO_GRANT


class _Record(Struct, frozen=True):
    """What is remembered beside the copy: also whose the file is, and the folders that were made for it."""

    path: str
    written: str
    existed: bool
    folders: list[str]
    private: bool = True
    granted: GrantRecord = _NO_GRANT


def files_in_projects(home: Path) -> set[Path]:
    """The files of projects that Cortex changed and did not put back."""
    kept = [_read(record) for record in (home / _FOLDER).glob("*.json")]
    return {Path(record.path) for record in kept if record is not None and not record.private}


def load(home: Path, target: Path) -> FileBackup | None:
    """What the file was before; None where nothing is remembered, or no longer to be read."""
    record = _record(home, target)
    if record is None:
        return None
    try:
        content = copy_path(home, target).read_bytes() if record.existed else None
    except OSError:  # somebody tidied up: nobody knows any more
        return None
    return FileBackup(content, record.written, record.granted)


def digest(data: bytes) -> str:
    """What a file is recognised by."""
    return hashlib.sha256(data).hexdigest()


def copy_path(home: Path, target: Path) -> Path:
    """Where the file lies as it was before."""
    return home / _FOLDER / f"{digest(os.fsencode(target))[:12]}-{target.name.lstrip('.')}"


def save(home: Path, target: Path, before: bytes | None, after: bytes, folders: list[Path], *, private: bool) -> None:
    """Remember a file that is about to be written, and the folders that are made for it. Raises OSError.

    It is `private` to the person, or that of a project.
    """
    copy, last = copy_path(home, target), _record(home, target)
    copy.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    if before is not None:
        files.replace_whole(copy, before)
    made = [str(folder) for folder in folders] or ([] if last is None else last.folders)
    granted = _NO_GRANT if last is None else last.granted
    _save_record(home, _Record(str(target), digest(after), before is not None, made, private, granted))


def save_granted(home: Path, target: Path, granted: GrantRecord) -> None:
    """Record which tools Cortex allowed in a file that it has changed. Raises OSError."""
    record = _record(home, target)
    if record is not None and record.granted != granted:
        _save_record(home, structs.replace(record, granted=granted))


def delete(home: Path, target: Path) -> None:
    """Take away what is remembered, and where the file is gone the folders that were made for it and hold nothing."""
    record = _record(home, target)
    copy_path(home, target).unlink(missing_ok=True)
    _record_of(home, target).unlink(missing_ok=True)
    for folder in record.folders if record is not None and not target.exists() else []:
        try:
            Path(folder).rmdir()
        except OSError:
            _pass_on_folder(home, folder)


def _pass_on_folder(home: Path, folder: str) -> None:
    """Leave a folder that Cortex created to its other files in there, so that the last one removes it."""
    for record in map(_read, (home / _FOLDER).glob("*.json")):
        if record is not None and Path(record.path).is_relative_to(folder) and folder not in record.folders:
            deepest_first = sorted([*record.folders, folder], key=len, reverse=True)
            _save_record(home, structs.replace(record, folders=deepest_first))


def _save_record(home: Path, record: _Record) -> None:
    files.replace_whole(_record_of(home, Path(record.path)), msgspec.json.encode(record))


def _record(home: Path, target: Path) -> _Record | None:
    return _read(_record_of(home, target))


def _read(record: Path) -> _Record | None:
    """A record; None where there is none, or it is something else, such as a copy."""
    try:
        return msgspec.json.decode(record.read_bytes(), type=_Record)
    except (OSError, msgspec.DecodeError):
        return None


def _record_of(home: Path, target: Path) -> Path:
    copy = copy_path(home, target)
    return copy.with_name(f"{copy.name}.json")
