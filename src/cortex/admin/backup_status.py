"""The outcome of the last backup to a folder or bucket. It is saved beside the database for all processes."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import Struct, field

from cortex.base import times
from cortex.base.result import Result
from cortex.base.system import file_lock, files
from cortex.errors import CortexError, Unavailable
from cortex.settings import Settings

RECORD_BYTES_MAX = 1 << 20
# A scheduled backup is overdue after two intervals plus this grace period, since the backup itself takes time.
OVERDUE_GRACE_SECONDS = 600

_INTERRUPTED = "it was interrupted"


class BackupStatus(Result, frozen=False, kw_only=True):  # type: ignore[misc]
    """The time and `path` of the last successful backup, and the `error` of a later attempt."""

    succeeded_at: str | None = None
    path: str | None = None
    error: str | None = None
    running: bool = False

    def __post_init__(self) -> None:
        if self.succeeded_at is not None and not times.is_stored(self.succeeded_at):
            raise ValueError("succeeded_at is not a time")

    def measure_age_seconds(self) -> float | None:
        """Return the seconds since the last success. The result is negative if the clock was set back."""
        return (times.to_micros(times.now()) - times.to_micros(self.succeeded_at)) / 1e6 if self.succeeded_at else None

    def describe(self) -> str:
        success = f"{self.path} at {self.succeeded_at}" if self.succeeded_at else "none yet"
        failure = f"; the last attempt failed: {self.error}" if self.error else ""
        return success + failure + ("; one is running" if self.running else "")


class BackupRecord(Struct):
    """The content of the record file. `mount_points` maps each backup folder to its mount point."""

    status: BackupStatus = field(default_factory=BackupStatus)
    mount_points: dict[str, str] = {}


def locate_record(settings: Settings) -> Path:
    return Path(f"{settings.db}.backup.json")


@contextmanager
def record_attempt(settings: Settings) -> Iterator[BackupRecord]:
    """Lock out other backups of this database, and record the outcome of the `with` block."""
    path = locate_record(settings)
    try:
        with (
            path.with_suffix(".lock").open("ab") as lock,
            file_lock.hold_lock(lock.fileno(), "this database's backups"),
        ):
            record = _read_idle_record(path)
            status = record.status
            status.running = True
            files.replace_atomically(path, msgspec.json.encode(record))
            status.running = False
            status.error = _INTERRUPTED
            try:
                yield record
                # keep any error message that the `with` block set
                status.error = None if status.error == _INTERRUPTED else status.error
                status.succeeded_at = times.now()
            except CortexError as error:
                status.error = str(error)
                raise
            finally:
                files.replace_atomically(path, msgspec.json.encode(record))
    except OSError as error:
        raise Unavailable(f"{error.filename or path}: {error.strerror}", "fix that, then back up again") from None


def read_backup_status(settings: Settings) -> BackupStatus | None:
    """Read the backup status. Return None if no backup to a folder or bucket was ever attempted."""
    path = locate_record(settings)
    if files.stat_or_none(path) is None:
        return None
    with suppress(OSError), path.with_suffix(".lock").open("rb") as lock, file_lock.try_lock(lock.fileno()) as is_idle:
        if is_idle:
            return _read_idle_record(path).status
    return _read_record(path).status


def advise_on_backups(settings: Settings, status: BackupStatus) -> str:
    """Return advice for a failed or overdue backup, or an empty string if there is no problem."""
    if status.error:
        return f"run `cortex backup` again; if you no longer back up there, delete {locate_record(settings)}"
    interval = settings.backup_every_seconds
    if interval and (status.measure_age_seconds() or 0) > 2 * interval + OVERDUE_GRACE_SECONDS:
        return "a backup is overdue: start the server, or run `cortex backup`"
    return ""


def _read_idle_record(path: Path) -> BackupRecord:
    """Read the record while holding the lock. A backup that is still marked as running must have been killed."""
    record = _read_record(path)
    if record.status.running:
        record.status.running = False
        record.status.error = _INTERRUPTED
    return record


def _read_record(path: Path) -> BackupRecord:
    try:
        return msgspec.json.decode(files.read_start(path, RECORD_BYTES_MAX), type=BackupRecord)
    except FileNotFoundError:
        return BackupRecord()
    except OSError, msgspec.DecodeError, UnicodeDecodeError:
        return BackupRecord(BackupStatus(error=f"{path} cannot be read"))
