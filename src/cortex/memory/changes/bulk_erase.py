"""Selection and erasure of many facts in one batch."""

from collections.abc import Sequence
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import facts
from cortex.memory.erasure import mentions
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import Filters
from cortex.memory.index import vector_store
from cortex.memory.search import dialogue_windows


def select_facts(
    tx: Tx,
    filters: Filters,
    *,
    ids: Sequence[str] = (),
    source: str | None = None,
    containing: str | None = None,
    believed_only: bool = False,
) -> dict[str, int]:
    """Map each matching fact's id to the row of its latest revision, newest first. Expired facts are included."""
    condition, bindings = filters.to_sql()
    if ids:
        condition += " AND r.fact_id IN (SELECT value FROM json_each(:ids))"
    if source is not None:
        condition += " AND r.source = :source"
    if believed_only:
        condition += " AND r.retired_at IS NULL"
    bindings |= {"ids": msgspec.json.encode(ids).decode(), "source": source}
    rows: Any = tx.execute(
        f"SELECT r.fact_id, r.id {lookup.FROM} WHERE {condition} AND NOT EXISTS"
        " (SELECT 1 FROM revision AS later WHERE later.fact_id = r.fact_id AND later.number > r.number)"
        " ORDER BY r.id DESC",
        bindings,
    )
    selected: dict[str, int] = dict(rows)
    if containing is None:
        return selected
    find = mentions.list_stating if believed_only else mentions.list_mentioning
    return {fact_id: selected[fact_id] for fact_id in find(tx, selected, containing)}


def drop_segments(tx: Tx, fact_ids: Sequence[str]) -> None:
    ids = (msgspec.json.encode(fact_ids).decode(),)
    # Removing a vector would rewrite its whole segment. Drop the segments instead and rebuild them later.
    segments: Any = tx.execute(
        "SELECT DISTINCT s.first_id FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
        " CROSS JOIN vector AS v ON v.revision_id = r.id"
        " CROSS JOIN vector_segment AS s ON s.last_id >= v.id"
        " AND s.first_id = (SELECT max(first_id) FROM vector_segment WHERE first_id <= v.id)",
        ids,
    )
    vector_store.delete_segments(tx, [first_id for (first_id,) in segments])


def erase_facts(tx: Tx, log: LogAppender, fact_ids: Sequence[str]) -> None:
    drop_segments(tx, fact_ids)
    ids = (msgspec.json.encode(fact_ids).decode(),)
    existing: list[Any] = tx.execute(
        "SELECT f.id, f.project_id FROM json_each(?) AS j CROSS JOIN fact AS f ON f.id = j.value"
        " WHERE f.erased_at IS NULL",
        ids,
    ).fetchall()
    rows: Any = tx.execute("SELECT r.id FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value", ids)
    dialogue_windows.detach_turns(tx, [row_id for (row_id,) in rows])
    for number, (fact_id, _) in enumerate(existing):
        # Clearing rewrites every saved response of a server, so do it once.
        facts.erase(tx, log, fact_id, clears_caches=number == 0)
    # An interrupted import must start over: resuming would skip the items that were just erased.
    tx.executemany(
        "UPDATE import_run SET finished_at = ? WHERE project_id = ? AND finished_at IS NULL",
        [(log.ts, project_id) for project_id in {project_id for _, project_id in existing}],
    )
