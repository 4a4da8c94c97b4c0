"""How the last backup to a folder or bucket went, in a file beside the database that every process can read."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import Struct, field

from cortex.base import times
from cortex.base.system import file_lock, files
from cortex.errors import CortexError, Unavailable
from cortex.settings import Settings

RECORD_BYTES_MAX = 1 << 20
# Added to two intervals before a scheduled backup counts as overdue: the backup itself takes time.
OVERDUE_GRACE_SECONDS = 600

_INTERRUPTED = "it was interrupted"


class BackupStatus(Struct, kw_only=True):
    """The time and `path` of the last successful backup, and the `error` of a later attempt."""

    succeeded_at: str | None = None
    path: str | None = None
    error: str | None = None
    running: bool = False

    def __post_init__(self) -> None:
        if self.succeeded_at is not None and not times.is_stored(self.succeeded_at):
            raise ValueError("succeeded_at is not a time")

    def measure_age_seconds(self) -> float | None:
        """The time since the last success; negative after the clock was set back."""
        return (times.micros(times.now()) - times.micros(self.succeeded_at)) / 1e6 if self.succeeded_at else None

    def describe(self) -> str:
        """One line for people."""
        success = f"{self.path} at {self.succeeded_at}" if self.succeeded_at else "none yet"
        failure = f"; the last attempt failed: {self.error}" if self.error else ""
        return success + failure + ("; one is running" if self.running else "")


class BackupRecord(Struct):
    """The file's content. `mount_points` has the mount point of each folder that was backed up to."""

    status: BackupStatus = field(default_factory=BackupStatus)
    mount_points: dict[str, str] = {}


def locate_record(settings: Settings) -> Path:
    """The file that holds the record."""
    return Path(f"{settings.db}.backup.json")


@contextmanager
def record_attempt(settings: Settings) -> Iterator[BackupRecord]:
    """Keep other backups of this database waiting, and save how the block ended."""
    path = locate_record(settings)
    try:
        with path.with_suffix(".lock").open("ab") as lock, file_lock.locked(lock.fileno(), "this database's backups"):
            record = _read_idle_record(path)
            status = record.status
            status.running = True
            files.replace_whole(path, msgspec.json.encode(record))
            status.running, status.error = False, _INTERRUPTED
            try:
                yield record
                status.error = None if status.error == _INTERRUPTED else status.error  # set if a part is missing
                status.succeeded_at = times.now()
            except CortexError as error:
                status.error = str(error)
                raise
            finally:
                files.replace_whole(path, msgspec.json.encode(record))
    except OSError as error:
        raise Unavailable(f"{error.filename or path}: {error.strerror}", "mend that, then back up again") from None


def read_backup_status(settings: Settings) -> BackupStatus | None:
    """None if no backup to a folder or bucket was ever tried."""
    path = locate_record(settings)
    if files.stat_or_none(path) is None:
        return None
    with suppress(OSError), path.with_suffix(".lock").open("rb") as lock, file_lock.try_lock(lock.fileno()) as is_idle:
        if is_idle:
            return _read_idle_record(path).status
    return _read_record(path).status


def advise_on_backups(settings: Settings, status: BackupStatus) -> str:
    """What to do about a failed or overdue backup; empty if all is well."""
    if status.error:
        return f"run `cortex backup` again; if you no longer back up there, delete {locate_record(settings)}"
    interval = settings.backup_every_seconds
    if interval and (status.measure_age_seconds() or 0) > 2 * interval + OVERDUE_GRACE_SECONDS:
        return "a backup is overdue: start the node, or run `cortex backup`"
    return ""


def _read_idle_record(path: Path) -> BackupRecord:
    """The record while the caller has the lock: a backup that it shows as running was killed."""
    record = _read_record(path)
    if record.status.running:
        record.status.running, record.status.error = False, _INTERRUPTED
    return record


def _read_record(path: Path) -> BackupRecord:
    try:
        return msgspec.json.decode(files.read_start(path, RECORD_BYTES_MAX), type=BackupRecord)
    except FileNotFoundError:
        return BackupRecord()
    except (OSError, msgspec.DecodeError, UnicodeDecodeError):
        return BackupRecord(BackupStatus(error=f"{path} cannot be read"))
