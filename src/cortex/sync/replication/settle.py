"""Recomputation ("settling") of facts, so that their rows and derived data agree with the merge rule."""

from collections.abc import Iterable
from typing import Any

from cortex.db.connect import Tx, query_value
from cortex.memory.changes import derived_data
from cortex.memory.facts import change_versions
from cortex.memory.search import dialogue_windows
from cortex.sync.replication import conflicts, placement, rule


def settle_facts(tx: Tx, fact_ids: Iterable[str], renames: rule.Renames) -> None:
    """Derive each fact's revision order, retirements, project and conflicts from its entries."""
    changed: set[str] = set()
    moves: dict[str, str] = {}
    for fact_id in sorted(fact_ids):
        fact_row: Any = tx.execute(
            "SELECT p.name, f.erased_at FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?",
            (fact_id,),
        ).fetchone()
        if fact_row is None:
            continue  # a retraction that arrived before its fact
        project, erased_at = fact_row
        entries = rule.read_entries(tx, fact_id)
        if erased_at is not None:
            _settle_tombstone(tx, fact_id, entries)
        elif len(entries) > 1:
            _settle_revisions(tx, fact_id, entries)
            conflicts.record_conflicts(tx, fact_id, entries)
            changed.add(project)
        if (wanted := renames.derive_project(entries)) != project:
            moves[fact_id] = wanted
    change_versions.mark_changed(tx, changed)
    placement.move_facts(tx, moves)


def settle_own_entries(tx: Tx, log: int, start: int) -> None:
    """Apply the merge rule to local changes. A node with a faster clock may have later-dated changes."""
    rows: list[Any] = tx.execute(
        "SELECT kind, subject, ts FROM transactions WHERE log = ? AND idx >= ? ORDER BY idx", (log, start)
    ).fetchall()
    renames = rule.Renames(tx)
    renamed = {subject for kind, subject, _ in rows if kind == "rename"}
    if renamed and query_value(tx, "SELECT 1 FROM ledger_log WHERE id <> ? AND ts >= ?", (log, rows[0][2])):
        placement.settle_projects(tx, renamed, renames)
    settle_facts(tx, {subject for kind, subject, _ in rows if kind not in {"rename", "import"}}, renames)


def _settle_tombstone(tx: Tx, fact_id: str, entries: list[rule.MergeEntry]) -> None:
    tx.execute("DELETE FROM conflict_log WHERE fact_id = ?", (fact_id,))
    if (erased_at := rule.derive_erased_at(entries)) is not None:
        tx.execute("UPDATE fact SET erased_at = ? WHERE id = ?", (erased_at, fact_id))
        tx.execute("DELETE FROM awaited_erase WHERE fact_id = ?", (fact_id,))


def _settle_revisions(tx: Tx, fact_id: str, entries: list[rule.MergeEntry]) -> None:
    wanted = rule.derive_revisions(entries)
    rows: list[Any] = tx.execute(
        "SELECT id, rev, number, retired_at, retired_log, retired_idx FROM revision WHERE fact_id = ?", (fact_id,)
    ).fetchall()
    # A row without a ledger entry is left for `ledger verify` to report.
    changed = [row for row in rows if row[2:] != wanted.get(row[1], row[2:])]
    # Revision numbers are unique within a fact, so free the old numbers before assigning new ones.
    renumbered = [(row_id,) for row_id, rev, number, *_ in changed if number != wanted[rev][0]]
    tx.executemany("UPDATE revision SET number = -id WHERE id = ?", renumbered)
    for row_id, rev, _, retired_at, *_ in changed:
        tx.execute(
            "UPDATE revision SET number = ?, retired_at = ?, retired_log = ?, retired_idx = ? WHERE id = ?",
            (*wanted[rev], row_id),
        )
        if retired_at is None and wanted[rev][1] is not None:
            derived_data.retire_revision(tx, row_id)
        elif retired_at is not None and wanted[rev][1] is None:
            _revive_revision(tx, row_id)


def _revive_revision(tx: Tx, row_id: int) -> None:
    """Make a revision current again. This is needed if its parent arrives late with a time far in the future."""
    placement.rewrite_vectors(tx, [row_id])
    dialogue_windows.add_turn(tx, row_id)
    derived_data.queue_revision(tx, row_id)
