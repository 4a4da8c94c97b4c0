"""Records of the times when a workspace was not watched. They are three small files, which are safe to delete."""

import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import Struct

from cortex.base import times
from cortex.base.system.files import replace_atomically, stat_or_none

HEARTBEAT_SECONDS = 5

# A watcher with no heartbeat for this long is assumed to have been killed.
_SILENT_SECONDS_MAX = 60
# This file's modification time is the watcher's last heartbeat.
_WATCHED_NAME = "watched.json"
# This file's modification time is when a hook last saved all uncommitted files.
_HOOK_NAME = "hook-kept"
# This file's modification time is when a hook last failed. All workspaces share it, because a hook can fail before it
# has found its workspace.
_MISSED_NAME = "hook-missed"


class _WatchPeriod(Struct, frozen=True):
    started_at: str
    previous_end: str | None
    has_ended: bool = False


class WatchGap(NamedTuple):
    """The latest period without a watcher. `since` is None if no watcher ran before it, `until` if none runs now."""

    since: str | None
    until: str | None
    hook_at: str | None
    missed_at: str | None


def note_start(folder: Path) -> None:
    _write_period(folder, _WatchPeriod(times.now(), _read_time(folder / _WATCHED_NAME)))


def note_heartbeat(folder: Path, *, has_ended: bool = False) -> None:
    period = _read_period(folder)
    if period and period.has_ended != has_ended:
        _write_period(folder, msgspec.structs.replace(period, has_ended=has_ended))
    elif period:
        with suppress(OSError):  # the workspace was deleted
            (folder / _WATCHED_NAME).touch()


def note_hook(folder: Path) -> None:
    """Record that a hook has saved the uncommitted files. Raises OSError."""
    (folder / _HOOK_NAME).touch(0o600)


def note_missed_hook(code_folder: Path) -> None:
    """Record that a shell command ran although its hook had not saved all uncommitted files. Raises OSError."""
    code_folder.mkdir(0o700, parents=True, exist_ok=True)
    (code_folder / _MISSED_NAME).touch(0o600)


def read_gap(folder: Path) -> WatchGap:
    """Return the latest gap, with the last successful and the last failed hook run since the gap began."""
    period = _read_period(folder)
    status = stat_or_none(folder / _WATCHED_NAME)
    since = until = None
    if period and status and (period.has_ended or time.time() - status.st_mtime > _SILENT_SECONDS_MAX):
        since = _read_time(folder / _WATCHED_NAME)
    elif period:
        since, until = period.previous_end, period.started_at
    runs = (_read_time(folder / _HOOK_NAME), _read_time(folder.parent / _MISSED_NAME))
    hook_at, missed_at = (at if at and at > (since or "") else None for at in runs)
    return WatchGap(since, until, hook_at, missed_at)


def _read_time(path: Path) -> str | None:
    status = stat_or_none(path)
    return times.to_stored(datetime.fromtimestamp(status.st_mtime, UTC)) if status else None


def _read_period(folder: Path) -> _WatchPeriod | None:
    try:
        return msgspec.json.decode((folder / _WATCHED_NAME).read_bytes(), type=_WatchPeriod)
    except OSError, msgspec.DecodeError:
        return None


def _write_period(folder: Path, period: _WatchPeriod) -> None:
    with suppress(OSError):  # watching continues, and a restore reports a longer gap
        replace_atomically(folder / _WATCHED_NAME, msgspec.json.encode(period))
