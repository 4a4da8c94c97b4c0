"""Read-only access to the tables of another program's SQLite database, as records."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import apsw

from cortex.base import limits
from cortex.documents.formats.cortex4 import facts as sqlite_file
from cortex.documents.formats.items import Skip
from cortex.documents.formats.records.json_records import Record

_VECTORS = frozenset({"embedding", "vector"})


@contextmanager
def open_snapshot(path: Path) -> Iterator[apsw.Connection]:
    """Open a read-only snapshot. SQLite errors are raised as Corrupt or Unavailable."""
    with closing(sqlite_file.open_file(path)) as connection:
        try:
            connection.execute("BEGIN")
            yield connection
        except apsw.Error as error:
            raise sqlite_file.make_read_error(path, "its start", error) from None


def read_schema(connection: apsw.Connection) -> dict[str, set[str]]:
    return {table: set(sqlite_file.list_columns(connection, table)) for table in sqlite_file.list_tables(connection)}


def read_table(connection: apsw.Connection, table: str, clauses: str = "") -> Iterator[Record | Skip]:
    """Yield the rows of a table, or nothing if it is missing. `clauses` is appended to the query."""
    names = [name for name in sqlite_file.list_columns(connection, table) if name not in _VECTORS]
    if not names:
        return
    rows = sqlite_file.read_rows(connection, table, names, bytes_max=limits.IMPORT_LINE_BYTES_MAX, rest=clauses)
    for number, (largest, row) in enumerate(rows, start=1):
        where = f"{table} row {number}"
        if largest > limits.IMPORT_LINE_BYTES_MAX:
            yield Skip(where, f"a value has {largest} bytes, more than {limits.IMPORT_LINE_BYTES_MAX}")
        else:
            texts = {name: sqlite_file.to_text(value) for name, value in row.items() if isinstance(value, bytes)}
            yield Record(where, row | texts, table)


def read_pairs(
    connection: apsw.Connection, table: str, first: str, second: str, clauses: str = ""
) -> Iterator[tuple[str, str]]:
    rows = (row.value for row in read_table(connection, table, clauses) if isinstance(row, Record))
    return ((str(row.get(first)), str(row.get(second))) for row in rows)
