"""Recomputation ("settling") of facts, so that their rows and derived data agree with the merge rule."""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any

from cortex.db.connect import Tx, query_value
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.changes import derived_data
from cortex.memory.facts import change_versions
from cortex.memory.search import dialogue_windows
from cortex.sync.replication import placement, rule
from cortex.sync.replication.rule import MergeEntry

# If two nodes store the same request, the revisions differ only in their recording times.
_SAME_TEXT = (
    "SELECT 1 FROM revision AS a, revision AS b WHERE a.rev = ? AND b.rev = ?"
    " AND (a.valid_from = b.valid_from OR a.parent IS NULL) AND "
) + " AND ".join(f"a.{name} IS b.{name}" for name in FACT_FIELDS if name != "valid_from")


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
            _record_conflicts(tx, fact_id, entries)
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


# Conflicts: changes to a fact that lost against a concurrent change. Conflicts are derived from the entries alone, so
# every node lists the same ones. A `retract` entry for the losing revision resolves a conflict. Unlike a plain
# retraction, that entry carries the digest of the winning text.


def _find_retractions(entries: Sequence[MergeEntry], *, settling: bool = False) -> dict[str, MergeEntry]:
    """Map each revision to its earliest plain retraction. With `settling`, use conflict resolutions instead.

    A plain retraction does not count if it was undone later. One that is later than every undo was not known to them.
    """
    undone_at = {entry.parent: entry.ts for entry in entries if entry.kind == "restore" and not settling}
    return {
        entry.parent: entry
        for entry in reversed(entries)
        if entry.kind == "retract" and (entry.digest is not None) == settling
        if entry.ts > undone_at.get(entry.parent, "")
    }


def _record_conflicts(tx: Tx, fact_id: str, entries: Sequence[MergeEntry]) -> None:
    # Check first, because a multi-row DELETE makes FTS5 flush its buffer.
    if query_value(tx, "SELECT 1 FROM conflict_log WHERE fact_id = ?", (fact_id,)):
        tx.execute("DELETE FROM conflict_log WHERE fact_id = ?", (fact_id,))
    if len({entry.log for entry in entries}) > 1:
        tx.executemany(
            "INSERT INTO conflict_log (fact_id, kept, other, found_at, settled_at) VALUES (?, ?, ?, ?, ?)",
            [(fact_id, *row) for row in _find_conflicts(tx, entries)],
        )


def _find_conflicts(tx: Tx, entries: Sequence[MergeEntry]) -> Iterator[tuple[str, str, str, str | None]]:
    ordered = rule.order_revisions(entries)
    retracted = _find_retractions(entries)
    settled = _find_retractions(entries, settling=True)
    lost = _find_lost_branches(tx, ordered)
    _follow_clock_repairs(tx, ordered, lost, settled)
    for other, following in pairwise(ordered):
        winner = ordered[-1].rev
        disagrees = winner not in retracted if other.rev in retracted else other.rev in lost
        if disagrees or other.rev in settled:
            arose_at = max(retracted.get(other.rev, other).ts, following.ts)
            yield winner, other.rev, arose_at, settled[other.rev].ts if other.rev in settled else None


def _follow_clock_repairs(tx: Tx, ordered: Sequence[MergeEntry], lost: set[str], settled: Container[str]) -> None:
    """Account for clock repairs. A repair restores a lost branch's text, so the future-dated revision loses instead."""
    dates = {entry.rev: entry.ts for entry in ordered}
    for entry in ordered:
        if entry.ts < dates.get(entry.parent, ""):
            revived = {rev for rev in lost if rev not in settled and query_value(tx, _SAME_TEXT, (rev, entry.rev))}
            if revived := revived - {entry.rev}:
                lost -= revived
                lost.add(entry.parent)


def _find_lost_branches(tx: Tx, ordered: Sequence[MergeEntry]) -> set[str]:
    """Return the last revision of each branch, unless a surviving sibling has the same text."""
    children: dict[str, list[str]] = defaultdict(list)
    for entry in ordered:
        children[entry.parent].append(entry.rev)
    branched = set[str]()
    lost = set[str]()
    for entry in ordered:
        siblings = children[entry.parent]
        if len(siblings) == 1 and entry.parent not in branched:
            continue
        branched.add(entry.rev)
        survivors = (rev for rev in siblings if rev > entry.rev or rev in children)
        if entry.rev not in children and not any(query_value(tx, _SAME_TEXT, (entry.rev, rev)) for rev in survivors):
            lost.add(entry.rev)
    return lost
