"""The order in which facts were changed.

On a single node this is the row order. A merged database stores rows in order of arrival, so readers sort by `rev`,
which is the same on every node. There is no extra index for this, since it would also slow down single nodes.
"""

from typing import Any

from cortex.db.connect import Tx, query_value

# Sort a set of up to this many revisions, or this fraction of all. Read larger sets through the index on `rev`.
SORTED_ROWS = 500
SORTED_ONE_IN = 20
# A search reads up to this many extra results with a tied score, so that every node picks the same results.
TIES_MAX = 5_000

BY_REV = "FROM revision AS r INDEXED BY sqlite_autoindex_revision_1 CROSS JOIN project AS p ON p.id = r.project_id"
_BY_PROJECT = "FROM project AS p CROSS JOIN revision AS r ON p.id = r.project_id"


def is_merged(tx: Tx) -> bool:
    """Check whether the database has ever received entries from another node."""
    return query_value(tx, "SELECT seen FROM member") is not None


def choose_source(tx: Tx, within: str, bindings: dict[str, Any]) -> str:
    """Return the best FROM clause for reading the revisions that match `within` in `rev` order."""
    threshold = f"max({SORTED_ROWS}, (SELECT coalesce(max(id), 0) FROM revision) / {SORTED_ONE_IN})"
    return (
        BY_REV
        if query_value(tx, f"SELECT 1 {_BY_PROJECT} WHERE {within} LIMIT 1 OFFSET {threshold}", bindings)
        else _BY_PROJECT
    )
