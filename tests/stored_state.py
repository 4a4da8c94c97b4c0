"""The kinds of state records, as the reference describes them."""

import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

from cortex.db.connect import Tx

_PAGE = Path(__file__).parents[1] / "scripts" / "reference" / "stored-formats.md"
_ROW = r"(?m)^\| `([\w.]+)` \| [^|]+ \| (shared|private|both) \| ([\w ]+) \| (\w+) \| (\w+) \|$"


class Kind(NamedTuple):
    """A table, or a column of a table with one row, and the effect of each event on it."""

    name: str
    database: str
    on_restore: str
    on_forget: str
    on_hub_change: str

    def read(self, tx: Tx) -> list[tuple[object, ...]]:
        table, _, column = self.name.partition(".")
        query = f"SELECT {column} FROM {table} WHERE {column} NOT NULL" if column else f"SELECT * FROM {table}"
        return tx.execute(query).fetchall()

    def exists(self, tx: Tx) -> bool:
        return bool(self.read(tx))


@cache
def list_kinds() -> list[Kind]:
    return [Kind(*row) for row in re.findall(_ROW, _PAGE.read_text(encoding="utf-8"))]
