"""The order in which facts were changed.

On a single node that is the order of the rows. In a merged file rows stand in the order of their arrival, so readers
sort by `rev`, which is the same on every node. No index is kept for this, since single nodes would pay for it.
"""

from typing import TYPE_CHECKING, Any

import msgspec

from cortex.db.connect import Tx, value

if TYPE_CHECKING:
    from cortex.retrieval.index.fuse import Fused

# Up to so many revisions, or up to this share of all, are sorted. For more, the index of `rev` is walked.
SORTED_ROWS = 500
SORTED_ONE_IN = 20
# How many further results of equal score a search reads in order to choose the same ones on every node.
TIES_MAX = 5_000

BY_REV = "FROM revision AS r INDEXED BY sqlite_autoindex_revision_1 CROSS JOIN project AS p ON p.id = r.project_id"
_BY_PROJECT = "FROM project AS p CROSS JOIN revision AS r ON p.id = r.project_id"


def is_merged(tx: Tx) -> bool:
    """Whether the file has ever taken in entries of another node."""
    return value(tx, "SELECT seen FROM member") is not None


def order_ties(tx: Tx, ranked: list["Fused"]) -> list["Fused"]:
    """Search results with those of equal score oldest first, as they already are on a single node."""
    if not is_merged(tx):
        return ranked
    rows: Any = tx.execute(
        "SELECT id, rev FROM revision WHERE id IN (SELECT value FROM json_each(?))",
        (msgspec.json.encode([one.id for one in ranked]).decode(),),
    )
    revs = dict(rows)
    return sorted(ranked, key=lambda one: (-one.score, revs.get(one.id, "")))


def choose_source(tx: Tx, within: str, bindings: dict[str, Any]) -> str:
    """The FROM clause by which the revisions that meet the indexed condition `within` are best read by `rev`."""
    most = f"max({SORTED_ROWS}, (SELECT coalesce(max(id), 0) FROM revision) / {SORTED_ONE_IN})"
    return (
        BY_REV if value(tx, f"SELECT 1 {_BY_PROJECT} WHERE {within} LIMIT 1 OFFSET {most}", bindings) else _BY_PROJECT
    )
