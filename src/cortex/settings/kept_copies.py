"""The copies of facts that Cortex made and that `forget` never changes: `.bak` files, backups and the mirror."""

import os
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import Struct

from cortex.base.system import file_lock, files, private_files
from cortex.errors import Unavailable
from cortex.settings import state_files
from cortex.settings.table import Settings

COPIES_NAMED_MAX = 20
_RECORD_BYTES_MAX = 16 << 20


class KeptCopy(NamedTuple):
    """A copy and the command that removes it. `kind` is `backup`, or the name of a row in the registry."""

    path: str
    command: str
    kind: str
    # The time at which a backup began, if it is known.
    made_at: str | None = None


class _LastBackup(Struct):
    path: str | None = None


class _SeriesRecord(Struct):
    """The part of `<db>.backup.json` that locates numbered backups."""

    status: _LastBackup
    mount_points: dict[str, str] = {}


def list_kept_copies(settings: Settings) -> list[KeptCopy]:
    """List the existing copies of the shared and the private database. Do not show them to a remote caller."""
    copies = [
        KeptCopy(str(path), row.remedy or _format_removal(path), row.name)
        for row in state_files.STATE_FILES
        if row.text == "named"
        for path in state_files.list_paths(settings, row)
    ]
    backups = dict.fromkeys(_list_numbered_backups(settings)) | _read_backups(settings)
    unplugged = _list_unplugged_folders(settings)
    for location, made_at in sorted(backups.items()):
        if files.is_url(location):
            copies.append(KeptCopy(location, f"aws s3 rm {shlex.quote(location)}", "backup", made_at))
        elif os.access(location, os.F_OK) or Path(location).parent in unplugged:
            copies.append(KeptCopy(location, _format_removal(Path(location)), "backup", made_at))
    return copies


def find_first_backup_time(settings: Settings) -> str | None:
    """Return the time at which the oldest recorded backup began."""
    return min(filter(None, _read_backups(settings).values()), default=None)


def format_removals(copies: Sequence[KeptCopy]) -> str:
    """Return the commands that remove these copies, as part of a sentence."""
    commands = ", ".join(f"`{copy.command}`" for copy in copies[:COPIES_NAMED_MAX])
    more = len(copies) - COPIES_NAMED_MAX
    return f"{commands} (`cortex doctor` then names {more:,} more)" if more > 0 else commands


def record_backup(settings: Settings, location: str, made_at: str | None, deleted: Sequence[str] = ()) -> None:
    """Remember a new backup, and drop the deleted ones. A database in a read-only folder has no such record."""
    path = _locate_record(settings)
    with suppress(Unavailable):
        private_files.make_folder(path.parent)  # a new client has no folder yet
    with (
        suppress(OSError, Unavailable, UnicodeEncodeError),
        os.fdopen(os.open(path.with_suffix(".lock"), os.O_RDWR | os.O_CREAT, 0o600), "rb") as lock,
        file_lock.hold_lock(lock.fileno(), path),
    ):
        known = _read_backups(settings)
        kept = {other: at for other, at in known.items() if other not in deleted and not _was_deleted(other)}
        files.replace_atomically(path, msgspec.json.encode(kept | {location: made_at}))


def _was_deleted(location: str) -> bool:
    """Check whether a backup is gone. If its folder is missing too, its disk may only be unplugged."""
    return not files.is_url(location) and os.access(Path(location).parent, os.F_OK) and not os.access(location, os.F_OK)


def _locate_record(settings: Settings) -> Path:
    return Path(f"{settings.place.db}.backups.json")


def _read_backups(settings: Settings) -> dict[str, str | None]:
    try:
        return msgspec.json.decode(
            files.read_start(_locate_record(settings), _RECORD_BYTES_MAX), type=dict[str, str | None]
        )
    except OSError, ValueError, msgspec.DecodeError:
        return {}


def _read_series(settings: Settings) -> _SeriesRecord:
    path = Path(f"{settings.place.db}.backup.json")
    try:
        return msgspec.json.decode(files.read_start(path, _RECORD_BYTES_MAX), type=_SeriesRecord)
    except OSError, ValueError, msgspec.DecodeError:
        return _SeriesRecord(_LastBackup())


def _list_unplugged_folders(settings: Settings) -> set[Path]:
    """List the folders of numbered backups whose disk is not mounted now."""
    mount_points = _read_series(settings).mount_points
    return {Path(folder) for folder, mount_point in mount_points.items() if not os.path.ismount(mount_point)}


def _list_numbered_backups(settings: Settings) -> Iterator[str]:
    """Yield this database's backups in the folders that it has used. Earlier versions recorded only the folders."""
    record = _read_series(settings)
    with suppress(OSError, ValueError):
        if record.status.path is None:
            return
        yield record.status.path
        writer = record.status.path.rpartition("-")[2]
        for folder in record.mount_points:
            yield from (str(file) for file in Path(folder).glob("cortex-*") if file.name.endswith(f"-{writer}"))


def _format_removal(path: Path) -> str:
    if sys.platform == "win32":
        return f'rmdir /s "{path}"' if path.is_dir() else f'del "{path}"'
    return shlex.join(["rm", "-r", str(path)] if path.is_dir() else ["rm", str(path)])
