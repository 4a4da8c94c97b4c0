"""Pinned facts, which come first in a briefing. A pin is a mark (`marks.py`), so the fact itself does not change."""

from typing import TYPE_CHECKING

from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import PIN, PIN_EXPORT_KEY
from cortex.memory.facts import marks
from cortex.memory.model import Fact

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

# True if a revision aliased `r` is the current revision of a pinned fact.
IS_PINNED = f"(r.retired_at IS NULL AND {marks.build_is_marked_sql(PIN)})"
# SQL for the ids of pinned facts in all projects. It includes facts that were later ended, retracted or forgotten.
PINNED_IDS = marks.select_marked_sql(PIN)

# The id of the value that a fact's key had before it.
PREVIOUS_VALUE = (
    "SELECT o.fact_id FROM revision AS r JOIN revision AS o ON o.project_id = r.project_id AND o.key = r.key"
    " AND o.retired_at IS NULL AND (o.valid_from, o.rev) < (r.valid_from, r.rev)"
    " WHERE r.fact_id = ? AND r.retired_at IS NULL ORDER BY o.valid_from DESC, o.rev DESC LIMIT 1"
)


def list_pinned_rows(tx: Tx) -> list[int]:
    """Return the row ids of the current revisions of all pinned facts. Callers filter by project, time and votes."""
    rows = tx.execute(f"SELECT id FROM revision WHERE fact_id IN ({PINNED_IDS}) AND retired_at IS NULL")
    return [row_id for (row_id,) in rows if isinstance(row_id, int)]


def is_pinned(tx: Tx, log: LogAppender, fact_id: str) -> bool:
    return bool(marks.read_mark(tx, log, PIN, fact_id))


def set_pinned(tx: Tx, log: LogAppender, fact_id: str, project: str, *, pinned: bool) -> bool:
    if is_pinned(tx, log, fact_id) == pinned:
        return False
    marks.write_mark(tx, log, PIN, fact_id, project, int(pinned))
    return True


def add_pin(tx: Tx, log: LogAppender, fact_id: str, project: str) -> None:
    """Pin a fact as part of another change. Does nothing if the author is unvouched."""
    if marks.can_mark(tx, log.actor):
        set_pinned(tx, log, fact_id, project, pinned=True)


def pass_pin(tx: Tx, log: LogAppender, old_id: str, new_id: str, project: str) -> None:
    """Pin the new fact if the fact that it replaces is pinned. The old fact keeps its pin, in case it is restored."""
    if is_pinned(tx, log, old_id):
        add_pin(tx, log, new_id, project)


def pass_pin_by_key(tx: Tx, log: LogAppender, new_id: str, project: str) -> None:
    if (previous := query_value(tx, PREVIOUS_VALUE, (new_id,))) is not None:
        pass_pin(tx, log, str(previous), new_id, project)


def mark_for_export(fact: Fact) -> Fact:
    """Return the fact with its pin recorded in `meta`. Every Cortex version preserves `meta` on import."""
    if not fact.pinned and PIN_EXPORT_KEY not in (fact.meta or ()):
        return fact
    meta = {name: item for name, item in (fact.meta or {}).items() if name != PIN_EXPORT_KEY}
    return structs.replace(fact, meta=meta | {PIN_EXPORT_KEY: True} if fact.pinned else meta or None)
