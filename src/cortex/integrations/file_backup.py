"""Backups of the configuration files that Cortex changed. They stay in the Cortex home until they are restored."""

import hashlib
import os
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.base.system import files
from cortex.sessions.activity.installed import INSTALL_RECORDS_FOLDER as _FOLDER


class GrantRecord(Struct, frozen=True):
    """The tools that Cortex allowed in a file, and whether it added hooks there. Other permissions are the user's.

    If the client keeps permissions per project, `folders` are the projects in which Cortex allowed the tools.
    """

    tools: tuple[str, ...] = ()
    has_hooks: bool = False
    folders: tuple[str, ...] = ()


_NO_GRANT = GrantRecord()


class FileBackup(NamedTuple):
    """A file's original content (None if it did not exist), the digest of what Cortex wrote, and for which clients."""

    content: bytes | None
    written: str
    granted: GrantRecord = _NO_GRANT
    clients: tuple[str, ...] = ()


class _Record(Struct, frozen=True):
    """The metadata of a backup, including the folders that Cortex created. `private` is false for a project's file."""

    path: str
    written: str
    existed: bool
    folders: list[str]
    private: bool = True
    granted: GrantRecord = _NO_GRANT
    clients: tuple[str, ...] = ()


def list_changed_project_files(home: Path) -> set[Path]:
    records = [_read(record) for record in (home / _FOLDER).glob("*.json")]
    return {Path(record.path) for record in records if record is not None and not record.private}


def list_changed_user_files(home: Path, client: str) -> set[Path]:
    records = [_read(record) for record in (home / _FOLDER).glob("*.json")]
    return {Path(record.path) for record in records if record and record.private and client in record.clients}


def load(home: Path, target: Path) -> FileBackup | None:
    record = _load_record(home, target)
    if record is None:
        return None
    try:
        content = locate_copy(home, target).read_bytes() if record.existed else None
    except OSError:  # the copy was deleted, so the original content is unknown
        return None
    return FileBackup(content, record.written, record.granted, record.clients)


def compute_digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def locate_copy(home: Path, target: Path) -> Path:
    return home / _FOLDER / f"{compute_digest(os.fsencode(target))[:12]}-{target.name.lstrip('.')}"


def save(home: Path, target: Path, before: bytes | None, after: bytes, folders: list[Path], *, private: bool) -> None:
    """Back up a file that is about to be written, and record the folders created for it. Raises OSError.

    `private` is true for a user's file and false for a project's.
    """
    copy = locate_copy(home, target)
    previous = _load_record(home, target)
    copy.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    if before is not None:
        files.replace_atomically(copy, before)
    created_folders = [str(folder) for folder in folders] or ([] if previous is None else previous.folders)
    record = _Record(str(target), compute_digest(after), before is not None, created_folders, private)
    if previous is not None:
        record = structs.replace(record, granted=previous.granted, clients=previous.clients)
    _save_record(home, record)


def save_clients(home: Path, target: Path, clients: tuple[str, ...]) -> None:
    """Record for which clients Cortex changed a file. Raises OSError."""
    record = _load_record(home, target)
    if record is not None and record.clients != clients:
        _save_record(home, structs.replace(record, clients=clients))


def save_granted(home: Path, target: Path, granted: GrantRecord) -> None:
    """Record which tools Cortex allowed in a file that it has changed. Raises OSError."""
    record = _load_record(home, target)
    if record is not None and record.granted != granted:
        _save_record(home, structs.replace(record, granted=granted))


def delete(home: Path, target: Path) -> None:
    """Delete a backup. If the file no longer exists, also remove the empty folders that were created for it."""
    record = _load_record(home, target)
    locate_copy(home, target).unlink(missing_ok=True)
    _locate_record(home, target).unlink(missing_ok=True)
    for folder in record.folders if record is not None and not target.exists() else []:
        try:
            Path(folder).rmdir()
        except OSError:
            _pass_on_folder(home, folder)


def _pass_on_folder(home: Path, folder: str) -> None:
    """Add a folder that Cortex created to the backups of other files in it. Restoring the last one removes it."""
    for record in map(_read, (home / _FOLDER).glob("*.json")):
        if record is not None and Path(record.path).is_relative_to(folder) and folder not in record.folders:
            deepest_first = sorted([*record.folders, folder], key=len, reverse=True)
            _save_record(home, structs.replace(record, folders=deepest_first))


def _save_record(home: Path, record: _Record) -> None:
    files.replace_atomically(_locate_record(home, Path(record.path)), msgspec.json.encode(record))


def _load_record(home: Path, target: Path) -> _Record | None:
    return _read(_locate_record(home, target))


def _read(record: Path) -> _Record | None:
    """Decode a record. Return None if the file is missing or is something else, such as a backed-up JSON file."""
    try:
        return msgspec.json.decode(record.read_bytes(), type=_Record)
    except OSError, msgspec.DecodeError:
        return None


def _locate_record(home: Path, target: Path) -> Path:
    copy = locate_copy(home, target)
    return copy.with_name(f"{copy.name}.json")
