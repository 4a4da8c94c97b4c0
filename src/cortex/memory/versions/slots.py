"""The current and past values of fact keys. Facts with the same project and key replace each other."""

from typing import Any

from cortex.db.connect import Tx
from cortex.memory.facts import lookup
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import SlotValue


def list_values(tx: Tx, project: str, key: str, known_at: str | None = None) -> list[SlotValue]:
    """Return a key's values in time order. Each ends when the next begins, or at its own `valid_until`."""
    known, bindings = TimeView(None, known_at).build_known_sql("r")
    rows: list[Any] = tx.execute(
        f"SELECT r.fact_id, r.content, r.number, r.valid_from, r.valid_until {lookup.FROM} WHERE p.name = :project "
        f"AND r.key = :key AND {known} ORDER BY r.valid_from, r.rev, r.fact_id",
        {**bindings, "project": project, "key": key},
    ).fetchall()
    spans = []
    for (fact_id, content, number, since, until), following in zip(rows, [*rows[1:], None], strict=False):
        ends = [end for end in (until, following and following[3]) if end is not None]
        spans.append(
            SlotValue(id=fact_id, content=content, revision=number, since=since, until=min(ends, default=None))
        )
    return spans


def find_current_id(tx: Tx, project: str, key: str | None, now: str, known_at: str | None = None) -> str | None:
    """Return the id of a key's value now or at `known_at`. That is the fact that started last, unless it has ended."""
    if key is None:
        return None
    known, bindings = TimeView(None, known_at).build_known_sql("r")
    now = known_at or compute_effective_now(tx, now)
    row: Any = tx.execute(
        "SELECT r.fact_id, r.valid_until FROM revision AS r WHERE r.project_id = (SELECT id FROM project WHERE name ="
        f" :project) AND r.key = :key AND {known} AND r.valid_from <= :now"
        " ORDER BY r.valid_from DESC, r.rev DESC, r.fact_id DESC LIMIT 1",
        {**bindings, "project": project, "key": key, "now": now},
    ).fetchone()
    return row[0] if row is not None and (row[1] is None or row[1] > now) else None
