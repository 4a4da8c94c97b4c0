"""Recognizes a damaged private database after a request has failed, so that the shared facts stay usable."""

from contextlib import closing

import apsw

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
    # Earlier versions wrote no record. If facts can leave this machine, assume that `user` facts must not.
    has_peers = settings.url is not None or settings.hub_file.exists()
    return PrivateLoss(
        private_record.read_record(settings) or PrivateRecord(has_database=True, keeps_user=has_peers),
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
