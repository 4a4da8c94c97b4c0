"""The merge rule, which derives a fact from its ledger entries in any arrival order. Verification uses it too."""

import heapq
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from cortex.db.connect import Tx
from cortex.ledger.encoding import FACT_KINDS


class MergeEntry(NamedTuple):
    """A ledger entry. Entries sort by time, origin and index, so every node orders them the same way."""

    ts: str
    origin: str
    idx: int
    log: int
    kind: str
    subject: str
    project: str
    rev: str
    parent: str
    digest: bytes | None
    actor: str


_ENTRIES = (
    "SELECT t.ts, l.origin, t.idx, t.log, t.kind, t.subject, t.project, ifnull(t.rev, ''), ifnull(t.parent, ''),"
    " t.digest, t.actor FROM transactions AS t {} CROSS JOIN ledger_log AS l ON l.id = t.log WHERE {}"
)
_OF_FACT = _ENTRIES.format("INDEXED BY transactions_subject", f"t.subject = ? AND t.kind IN {FACT_KINDS}")
_RENAMES = _ENTRIES.format("", "t.kind = 'rename'")


def read_entries(tx: Tx, fact_id: str) -> list[MergeEntry]:
    """Return all entries of a fact, earliest first. A missing `rev` or `parent` is an empty string."""
    rows: Any = tx.execute(_OF_FACT, (fact_id,))
    return sorted(map(MergeEntry._make, rows))


def order_revisions(entries: Sequence[MergeEntry]) -> list[MergeEntry]:
    """Sort the entries that recorded revisions, oldest first. Each follows its parent. Otherwise time decides."""
    unplaced = {entry.rev: entry for entry in entries if entry.rev}
    children: dict[str, list[str]] = defaultdict(list)
    ready: list[str] = []
    for entry in unplaced.values():
        (children[entry.parent] if entry.parent in unplaced else ready).append(entry.rev)
    heapq.heapify(ready)
    ordered = []
    while ready:
        ordered.append(unplaced.pop(heapq.heappop(ready)))
        for child in children.pop(ordered[-1].rev, ()):
            heapq.heappush(ready, child)
    # Only forged entries can form a cycle of parents. Even so, every node must order them the same way.
    return [unplaced[rev] for rev in sorted(unplaced)] + ordered


def derive_revisions(entries: Sequence[MergeEntry]) -> dict[str, tuple[int, str | None, int | None, int | None]]:
    """Map each `rev` to its values for the columns number, retired_at, retired_log and retired_idx.

    A revision is retired by its earliest retraction or later revision, whichever comes first.
    """
    retractions: dict[str, list[MergeEntry]] = defaultdict(list)
    for entry in entries:
        if entry.kind == "retract":
            retractions[entry.parent].append(entry)
    columns: dict[str, tuple[int, str | None, int | None, int | None]] = {}
    earliest_later: list[MergeEntry] = []
    for number, entry in reversed(list(enumerate(order_revisions(entries), 1))):
        end = min(earliest_later + retractions[entry.rev], default=None)
        columns[entry.rev] = (number, None, None, None) if end is None else (number, end.ts, end.log, end.idx)
        earliest_later = [min([*earliest_later, entry])]
    return columns


def derive_erased_at(entries: Sequence[MergeEntry]) -> str | None:
    return min((entry.ts for entry in entries if entry.kind == "erase"), default=None)


class Renames:
    """All project renames in the ledger."""

    def __init__(self, tx: Tx) -> None:
        self._by_old_name: dict[str, list[MergeEntry]] = {}
        rows: Any = tx.execute(_RENAMES)
        for entry in sorted(map(MergeEntry._make, rows)):
            self._by_old_name.setdefault(entry.subject, []).append(entry)

    def derive_project(self, entries: Sequence[MergeEntry]) -> str:
        """Return a fact's project. Start from the name in its first entry and apply every later rename."""
        at = min([entry for entry in entries if entry.rev] or entries)
        while True:
            renames = self._by_old_name.get(at.project, [])
            following = bisect_right(renames, at)
            if following == len(renames):
                return at.project
            at = renames[following]

    def find_reachable(self, names: set[str]) -> set[str]:
        """Return these names and all names that they were renamed to, directly or indirectly."""
        reached: set[str] = set()
        while names:
            reached |= names
            names = {entry.project for name in names for entry in self._by_old_name.get(name, ())} - reached
        return reached


def find_deviation(tx: Tx, renames: Renames, fact_id: str) -> str | None:
    """Describe how a fact's rows differ from what the rule derives, or return None if they agree."""
    entries = read_entries(tx, fact_id)
    erased_at = derive_erased_at(entries)
    project = renames.derive_project(entries)
    rows: list[Any] = tx.execute(
        "SELECT f.erased_at, p.name, r.rev, r.number, r.retired_at, r.retired_log, r.retired_idx FROM fact AS f"
        " LEFT JOIN project AS p ON p.id = f.project_id LEFT JOIN revision AS r ON r.fact_id = f.id WHERE f.id = ?",
        (fact_id,),
    ).fetchall()
    if erased_at is not None and (not rows or rows[0][0] != erased_at):
        return f"the ledger erased it at {erased_at}, but its row does not match"
    if rows and rows[0][1] != project:
        return f"its project is {rows[0][1]}, but the ledger entries give {project}"
    wanted = derive_revisions(entries)
    wrong = [row[3] for row in rows if row[2] is not None and (row[0] is not None or row[3:] != wanted.get(row[2]))]
    return f"the number or retirement of revision {wrong[0]} does not match the ledger entries" if wrong else None
