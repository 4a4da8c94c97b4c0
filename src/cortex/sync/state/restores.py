"""The restores of this database, as its clones need to know them. `backup` writes both tables."""

from typing import Annotated, Any

from msgspec import Meta

from cortex.base import times
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value

StoredTime = Annotated[str, Meta(pattern=r"\A\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z\Z")]
_SINCE = "SELECT max(restored_at), min(backup_at), max(is_blind) FROM restore WHERE restored_at > ?"


class DeclaredRestore(Result, frozen=True, kw_only=True):
    """One or more runs of `cortex restore`: the time of the last, and of the newest entry that all of them kept."""

    restored_at: StoredTime
    backup_at: StoredTime
    is_blind: Annotated[bool, Meta(description="True if the erasures and recalls since the backup were lost.")]


def find_restore(tx: Tx, since: str = "") -> DeclaredRestore | None:
    """Sum up the restores after a time."""
    row: Any = tx.execute(_SINCE, (since,)).fetchone()
    return row[0] and DeclaredRestore(restored_at=row[0], backup_at=row[1], is_blind=bool(row[2]))


def read_era(tx: Tx) -> int:
    restore = find_restore(tx)
    return 0 if restore is None else times.to_micros(restore.restored_at)


def was_recalled(tx: Tx, fact_id: str, recorded_at: str) -> bool:
    """Check whether a restore dropped this revision, or a later one, when it no longer applied.

    A later one counts because a restore records a correction that it keeps as a new revision.
    """
    query = "SELECT 1 FROM recalled_revision WHERE fact_id = ? AND recorded_at >= ?"
    return query_value(tx, query, (fact_id, recorded_at)) is not None
