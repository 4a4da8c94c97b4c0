"""The record that a private database exists, and of what it keeps. It outlives the database, so a loss is noticed.

All functions take the settings of the shared database.
"""

import glob
import os
from contextlib import closing, suppress
from pathlib import Path

import apsw
import msgspec
from msgspec import Struct

from cortex.base import times
from cortex.base.system import files
from cortex.db.connect import Tx, connect, query_integer, query_value
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError, Unavailable
from cortex.memory.state_records import IS_PRIVATE, KEEPS_EPISODES, KEEPS_USER
from cortex.settings import Settings
from cortex.settings.project_detection import USER

_RECORD_BYTES_MAX = 4_096
# The fields of the record that the private database has too, so that backups include them.
_SWITCHES = {"keeps_user": KEEPS_USER, "keeps_episodes": KEEPS_EPISODES}
# A database starts a new log when it becomes a device, so its first log has the facts from before that.
_EARLY_USER_FACT = (
    "SELECT 1 FROM revision AS r JOIN project AS p ON p.id = r.project_id JOIN ledger_log AS l ON l.id = r.log"
    " WHERE p.name = ? AND r.content IS NOT NULL AND l.id = 1 AND NOT l.active AND r.recorded_at < ? LIMIT 1"
)


class PrivateRecord(Struct, frozen=True, omit_defaults=True):
    """The privacy settings of this machine. A switch is None until a set-up or the user has decided."""

    has_database: bool = False
    keeps_user: bool | None = None
    keeps_episodes: bool | None = None


class PrivateLoss(Struct, frozen=True):
    """A missing private database: what it kept, and the message and hint for the user."""

    record: PrivateRecord
    message: str
    hint: str
    # False if only the traces of an earlier release's set-up suggest that the database existed.
    is_certain: bool = True

    def make_error(self) -> Unavailable:
        return Unavailable(self.message, self.hint)


def locate_record(settings: Settings) -> Path:
    return Path(f"{settings.db}.privacy")


def has_content(path: Path | str) -> bool:
    """Check whether a database file exists. SQLite would take an emptied file for a new database."""
    return identify_file(path) is not None


def identify_file(path: Path | str) -> int | None:
    """Return a database file's inode, or None if it is missing or empty."""
    try:
        status = os.stat(path)  # noqa: PTH116 - every request calls this, with a string
    except OSError:
        return None
    return status.st_ino if status.st_size else None


def read_record(settings: Settings) -> PrivateRecord | None:
    """Return the record, or None if it is missing or damaged."""
    try:
        return msgspec.json.decode(files.read_start(locate_record(settings), _RECORD_BYTES_MAX), type=PrivateRecord)
    except OSError, ValueError, msgspec.DecodeError:
        return None


def update_record(settings: Settings, **changes: bool) -> None:
    before = read_record(settings)
    record = msgspec.structs.replace(before or PrivateRecord(), **changes)
    if record == before:
        return
    path = locate_record(settings)
    try:
        files.replace_atomically(path, msgspec.json.encode(record))
    except OSError as error:
        raise Unavailable(f"cannot write {path} ({error.strerror})", "check the disk and the permissions") from None


def keeps_user(settings: Settings) -> bool:
    """Check whether the project `user` is private. It is, unless its owner chose `--share-user`."""
    record = read_record(settings) or PrivateRecord()
    if record.keeps_user is not None:
        return record.keeps_user
    # `hub set` records its choice. Up to 0.4.0, it recorded only that `user` is private.
    is_set_by_command = settings.url is None and settings.hub_url is None and settings.hub_file.exists()
    return not is_set_by_command


def find_user_revision(tx: Tx) -> int:
    """Return the newest revision of `user` in a database, or 0 if it has none."""
    query = "SELECT ifnull(max(id), 0) FROM revision WHERE project_id = (SELECT id FROM project WHERE name = ?)"
    return query_integer(tx, query, (USER,))


def awaits_episodes(settings: Settings) -> bool:
    """Check whether episodes are private, but the first of them has yet to create the database."""
    record = read_record(settings)
    return record is not None and bool(record.keeps_episodes) and not record.has_database


def find_loss(settings: Settings) -> PrivateLoss | None:
    """Return the loss if the private database is missing or empty although it existed."""
    has_record = os.access(f"{settings.db!s}.privacy", os.F_OK)
    if not (has_record or settings.url or os.access(f"{settings.db!s}.hub", os.F_OK)):
        return None
    # Read the record first: a process that creates the database writes the record last.
    record = read_record(settings)
    if (record is not None and not record.has_database) or has_content(settings.private_db):
        return None
    message = f"the private database {settings.private_db} is missing or empty"
    hint = "put it back or run `cortex restore`; to go on without its facts, run `cortex private enable`"
    if record is not None:
        return PrivateLoss(msgspec.structs.replace(record, keeps_user=keeps_user(settings)), message, hint)
    if has_record:
        return PrivateLoss(PrivateRecord(has_database=True, keeps_user=True, keeps_episodes=True), message, hint)
    if not _had_database_before_records(settings):
        return None
    if settings.url is None:
        hint += "; if this device never had one, run `cortex hub set URL --share-user` again"
    return PrivateLoss(PrivateRecord(has_database=True, keeps_user=True), message, hint, is_certain=False)


def refuse_loss(settings: Settings) -> None:
    """Raise Unavailable if opening the private database would replace a lost one with an empty one."""
    if loss := find_loss(settings):
        raise loss.make_error()


def prepare_opening(settings: Settings) -> None:
    """Refuse a loss. If the database is new, keep other processes from taking the still empty file for a lost one."""
    refuse_loss(settings)
    if not has_content(settings.private_db):
        with suppress(Unavailable):  # the folder is new too, or creating the database reports the fault
            update_record(settings)


def accept_loss(settings: Settings) -> bool:
    """Allow a new private database in place of a lost one, with the same switches. Return whether one was lost."""
    loss = find_loss(settings)
    if loss is not None:
        switches = {name: True for name in _SWITCHES if getattr(loss.record, name)}
        update_record(settings, has_database=False, **switches)
    return loss is not None


def _had_database_before_records(settings: Settings) -> bool:
    """Judge a set-up of a release that wrote no record."""
    if settings.url is not None:
        if settings.node_key is not None or not settings.node_key_path.exists():
            return False
        # Without a shared database, only the private ledger creates a signing key.
        return not settings.db.exists() or _has_remains(settings)
    if not settings.hub_file.exists():
        return False
    if _has_remains(settings):
        return True
    if settings.hub_url is not None:
        return False
    # `hub set` created the database unless `user` was to be shared. Only the `user` facts that it did not move
    # show that, because later ones may have been stored after a loss.
    with (
        suppress(CortexError, apsw.Error, OSError),
        closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx,
    ):
        set_up_at = times.from_micros(settings.hub_file.stat().st_mtime_ns // 1_000)
        if query_value(tx, _EARLY_USER_FACT, (USER, set_up_at)) is not None:
            with suppress(Unavailable):  # a reader that cannot write looks again next time
                update_record(settings)
            return False
    return True


def _has_remains(settings: Settings) -> bool:
    """Check for an emptied or renamed private database, or for the files that accompany one."""
    path = settings.private_db
    return any(path.parent.glob(f"{glob.escape(path.name)}*"))


def mark_private(path: Path, busy_timeout_ms: int) -> None:
    """Mark a private database, so that a restore recognizes a copy under any name."""
    # Reading must work on a full disk, and the next process tries again.
    with suppress(CortexError, apsw.Error), closing(connect(path, busy_timeout_ms=busy_timeout_ms)) as tx:
        IS_PRIVATE.write(tx, value=True)


def read_switches(tx: Tx) -> set[str]:
    """Return the switches that are on in the private database."""
    return {name for name, switch in _SWITCHES.items() if switch.exists(tx)}


def keeps_episodes(tx: Tx) -> bool:
    return KEEPS_EPISODES.exists(tx)


def write_switches(tx: Tx, **switches: bool) -> None:
    for name, is_on in switches.items():
        if is_on:
            _SWITCHES[name].write(tx, value=True)
        else:
            _SWITCHES[name].clear(tx)


def record_database(settings: Settings, switches: set[str] | None, *, may_hide_user: bool) -> None:
    """Record the private database that was just opened. `switches` are its own, or None if it was busy.

    A switch that is on in either place is turned on in both, so that an older copy of one cannot end privacy.
    Without `may_hide_user`, `keeps_user` is not turned on by default: the owner's facts may have yet to move here.
    """
    record = read_record(settings) or PrivateRecord()
    recorded = {name for name in _SWITCHES if getattr(record, name)}
    is_complete = record.has_database and recorded == switches
    if may_hide_user and record.keeps_user is None and keeps_user(settings):
        recorded.add("keeps_user")
    elif is_complete:
        return
    try:
        with closing(connect(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            stored = read_switches(tx)
            write_switches(tx, **dict.fromkeys(recorded - stored, True))
    except apsw.Error as error:
        raise translate(error, str(settings.private_db)) from error
    with suppress(Unavailable):  # reading must work on a read-only or full disk, and the next process tries again
        update_record(settings, has_database=True, **dict.fromkeys(stored | recorded, True))
