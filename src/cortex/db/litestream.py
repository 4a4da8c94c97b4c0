"""The tables that Litestream adds to a database that it replicates.

Litestream always holds a read transaction, so that no other program can empty the write-ahead log before it is copied.
"""

from pathlib import Path

from cortex.db.connect import Tx, query_value

TABLES = {
    "_litestream_lock": "CREATE TABLE _litestream_lock (id INTEGER)",
    "_litestream_seq": "CREATE TABLE _litestream_seq (id INTEGER PRIMARY KEY, seq INTEGER)",
}
# Their rows in `sqlite_schema`: the type, name, table and SQL.
SCHEMA_ROWS = {("table", name, name, sql) for name, sql in TABLES.items()}


def is_replicated(tx: Tx) -> bool:
    """Check whether Litestream has opened this database. The tables remain when it stops, and so does its replica."""
    return query_value(tx, "SELECT 1 FROM sqlite_schema WHERE name = '_litestream_seq'") is not None


def name_working_folder(database: Path) -> str:
    """Return the default name of the folder next to a database in which Litestream keeps copies of recent pages."""
    return f".{database.name}-litestream"


def has_working_folder(database: Path) -> bool:
    """Check for Litestream's folder in its default place, which also works if the database cannot be read."""
    return database.with_name(name_working_folder(database)).is_dir()
