"""Pinned facts, which come first in a briefing. A pin is a mark (`marks.py`), so the fact itself does not change."""

from typing import TYPE_CHECKING

from cortex.db.connect import Tx
from cortex.memory import marks

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

# Whether a revision (aliased `r`) is the current one of a pinned fact.
IS_PINNED = f"(r.retired_at IS NULL AND {marks.is_marked_sql(marks.PIN)})"
# The ids of the pinned facts of all projects, including those that were ended, retracted or forgotten since.
PINNED_IDS = marks.select_marked_sql(marks.PIN)


def list_pinned_rows(tx: Tx) -> list[int]:
    """The rows of the current revisions of all pinned facts. Callers still filter by project, time and votes."""
    rows = tx.execute(f"SELECT id FROM revision WHERE fact_id IN ({PINNED_IDS}) AND retired_at IS NULL")
    return [row_id for (row_id,) in rows if isinstance(row_id, int)]


def is_pinned(tx: Tx, log: "LogAppender", fact_id: str) -> bool:
    """Whether a fact is pinned, counting the changes of the current transaction."""
    return bool(marks.read_mark(tx, log, marks.PIN, fact_id))


def set_pinned(tx: Tx, log: "LogAppender", fact_id: str, project: str, *, pinned: bool) -> bool:
    """Pin or unpin a fact. Returns whether that changed anything."""
    if is_pinned(tx, log, fact_id) == pinned:
        return False
    marks.write_mark(tx, log, marks.PIN, fact_id, project, int(pinned))
    return True
