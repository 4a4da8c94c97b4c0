"""A check that indexes match their tables, since a tampered index can change which rows a query sees."""

from collections.abc import Iterable, Iterator

from cortex.base import limits
from cortex.db.connect import Tx

# Page 1 is the root page of sqlite_schema, which does not list itself. No other object may use that page.
_SHARED = """
SELECT group_concat(name, ', ') FROM sqlite_schema WHERE rootpage > 0 GROUP BY rootpage
HAVING count(*) > 1 OR rootpage = 1 ORDER BY rootpage LIMIT ?
"""


def find_damage(tx: Tx, tables: Iterable[str]) -> Iterator[str]:
    """Describe any damage to these tables and their indexes, and any objects that share a root page.

    SQLite looks up each row in each index and counts the entries. This finds missing, extra and wrong entries.
    """
    for (names,) in tx.execute(_SHARED, (limits.FINDINGS_PER_CODE_MAX,)):
        yield f"{names}: several objects share the same root page"
    for table in ("sqlite_schema", *tables):
        # SQLite reports at most 100 problems per table.
        for (message,) in tx.execute(f"PRAGMA integrity_check({table})"):
            if message != "ok":
                yield f"table {table}: {message}"
