"""Recognizes a damaged private database after a request has failed, so that the shared facts stay usable."""

from contextlib import closing

import apsw
from msgspec import structs

from cortex.db.backup import check_integrity
from cortex.db.connect import connect_reader
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.memory.projects import private_record
from cortex.memory.projects.private_record import PrivateLoss, PrivateRecord
from cortex.settings import Settings


def find_damage(settings: Settings, error: CortexError) -> PrivateLoss | None:
    """Return the damage of the private database if it may have caused `error`. This reads the whole database."""
    if not (isinstance(error, Corrupt) or error.reason == "unreadable_database"):
        return None
    if not _is_damaged(settings):
        return None
    record = private_record.read_record(settings)
    # Earlier versions wrote no record, so a device may have kept `user` private without one.
    keeps_user = record is None or private_record.keeps_user(settings)
    return PrivateLoss(
        structs.replace(record or PrivateRecord(has_database=True), keeps_user=keeps_user),
        f"the private database {settings.private_db} is damaged",
        "restore it with `cortex restore FROM --only private`",
    )


def describe_omission(loss: PrivateLoss) -> str:
    return f"this result is incomplete, because {loss.message}; see `cortex doctor`"


def _is_damaged(settings: Settings) -> bool:
    try:
        with closing(connect_reader(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            check_integrity(tx, str(settings.private_db))
    except Corrupt, Invalid, apsw.CorruptError, apsw.NotADBError, apsw.SQLError:
        return True
    except CortexError, apsw.Error:
        return False  # It is missing or locked.
    return False
