"""Conflicts: changes to a fact that lost against a concurrent change.

Conflicts are derived from the entries alone, so every node lists the same ones. A `retract` entry for the losing
revision resolves a conflict. Unlike a plain retraction, that entry carries the digest of the winning text.
"""

from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from itertools import pairwise

from cortex.db.connect import Tx, query_value
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.sync.replication import rule
from cortex.sync.replication.rule import MergeEntry

# If two nodes store the same request, the revisions differ only in their recording times.
_SAME_TEXT = (
    "SELECT 1 FROM revision AS a, revision AS b WHERE a.rev = ? AND b.rev = ?"
    " AND (a.valid_from = b.valid_from OR a.parent IS NULL) AND "
) + " AND ".join(f"a.{name} IS b.{name}" for name in FACT_FIELDS if name != "valid_from")


def find_retractions(entries: Sequence[MergeEntry], *, settling: bool = False) -> dict[str, MergeEntry]:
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


def record_conflicts(tx: Tx, fact_id: str, entries: Sequence[MergeEntry]) -> None:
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
    retracted = find_retractions(entries)
    settled = find_retractions(entries, settling=True)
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
