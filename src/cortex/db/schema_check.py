"""Checks that a database's schema is the one that the migrations create, and that its indexes match their tables."""

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import cache
from typing import Any

import apsw

from cortex.base import limits
from cortex.db import litestream
from cortex.db.backup import PACKED_PRIVATE_FILE, PACKED_STATE_FILES, PACKED_WORK_FILES
from cortex.db.connect import Tx
from cortex.db.migrate import Migration, apply

_OBJECTS = "SELECT type, name, tbl_name, sql FROM sqlite_schema"

# SQLite's statistics, Litestream's tables and a backup's packed files are the only optional tables. The whole row is
# compared, because an attacker could give any object one of these names.
_OPTIONAL = {
    *litestream.SCHEMA_ROWS,
    ("table", "packed_private_file", "packed_private_file", PACKED_PRIVATE_FILE),
    ("table", "packed_state_file", "packed_state_file", PACKED_STATE_FILES),
    ("table", "packed_work_file", "packed_work_file", PACKED_WORK_FILES),
    ("table", "sqlite_stat1", "sqlite_stat1", "CREATE TABLE sqlite_stat1(tbl,idx,stat)"),
    ("table", "sqlite_stat4", "sqlite_stat4", "CREATE TABLE sqlite_stat4(tbl,idx,neq,nlt,ndlt,sample)"),
}

# Page 1 is the root page of sqlite_schema, which does not list itself. No other object may use that page.
_SHARED = """
SELECT group_concat(name, ', ') FROM sqlite_schema WHERE rootpage > 0 GROUP BY rootpage
HAVING count(*) > 1 OR rootpage = 1 ORDER BY rootpage LIMIT ?
"""


def find_differences(tx: Tx, migrations: tuple[Migration, ...]) -> list[str]:
    expected = {(kind, name): rest for kind, name, *rest in _build_expected_schema(migrations)}
    rows = [row for row in tx.execute(_OBJECTS) if row not in _OPTIONAL]
    actual = {(kind, name): rest for kind, name, *rest in rows}
    counts = Counter((row[0], row[1]) for row in rows)
    return [
        *(f"{kind} {name} is missing" for kind, name in expected.keys() - actual.keys()),
        *(f"{kind} {name} is not part of the Cortex schema" for kind, name in actual.keys() - expected.keys()),
        *(f"{kind} {name} was changed" for kind, name in expected.keys() & actual.keys()
          if expected[kind, name] != actual[kind, name]),
        *(f"{kind} {name} is defined {count} times" for (kind, name), count in counts.items() if count > 1),
    ]  # fmt: skip


@cache
def _build_expected_schema(migrations: tuple[Migration, ...]) -> tuple[tuple[Any, ...], ...]:
    with closing(apsw.Connection(":memory:")) as fresh:
        apply(fresh, migrations)
        return tuple(fresh.execute(_OBJECTS))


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
