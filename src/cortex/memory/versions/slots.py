"""The current and past values of fact keys. Facts with the same project and key replace each other."""

from typing import Any

from cortex.db.connect import Tx
from cortex.memory.facts.lookup import REVISIONS
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import list_doubts
from cortex.memory.gate.reader import Reader
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import SlotValue


def list_values(tx: Tx, reader: Reader, project: str, key: str, known_at: str | None = None) -> list[SlotValue]:
    """Return a key's values in time order. Each ends when the next begins, or at its own `valid_until`."""
    source = FactSource(tx, Filters(reader=reader, projects=(project,), key=key))
    in_order = "ORDER BY r.valid_from, r.rev, r.fact_id"
    facts = gated.select_facts(source, TimeView(None, known_at), f"{REVISIONS} WHERE 1", {}, in_order)
    spans = []
    for fact, following in zip(facts, [*facts[1:], None], strict=False):
        ends = [end for end in (fact.valid_until, following.valid_from if following else None) if end is not None]
        spans.append(
            SlotValue(
                id=fact.id,
                content=fact.content,
                revision=fact.revision,
                since=fact.valid_from,
                until=min(ends, default=None),
                caveats=list_doubts(fact),
            )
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
