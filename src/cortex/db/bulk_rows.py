"""Multi-row inserts, which are faster because SQLite opens a table and its indexes once per statement."""

from collections.abc import Sequence
from itertools import chain
from typing import Any

from cortex.db.connect import Tx

_ROWS_IN_STATEMENT = 25


def insert_rows(tx: Tx, insert: str, rows: Sequence[tuple[Any, ...]]) -> None:
    """Insert rows like `executemany`. The `insert` statement must end with the VALUES clause for one row."""
    batched_count = len(rows) - len(rows) % _ROWS_IN_STATEMENT
    if batched_count:
        multi_row_insert = insert + f",{insert.rpartition('VALUES')[2]}" * (_ROWS_IN_STATEMENT - 1)
        for start in range(0, batched_count, _ROWS_IN_STATEMENT):
            tx.execute(multi_row_insert, tuple(chain.from_iterable(rows[start : start + _ROWS_IN_STATEMENT])))
    tx.executemany(insert, rows[batched_count:])
