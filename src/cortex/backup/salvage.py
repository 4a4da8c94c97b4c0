"""A readable version of the database that a restore replaces, even if that is damaged or has an older schema.

SQLite refuses all further writes in a transaction that has met a damaged page, and a damaged index breaks the queries
on an intact table. So the readable tables are first copied into a new database.
"""

import shutil
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

import apsw

from cortex.backup.staging import Staging
from cortex.db import backup, migrate, old_records, schema_check
from cortex.db.connect import Tx, query_value
from cortex.errors import Corrupt, Invalid

DAMAGE = (
    apsw.CorruptError,
    apsw.NotADBError,
    apsw.SQLError,
    apsw.ConstraintError,
    apsw.MismatchError,
    apsw.TooBigError,
    UnicodeDecodeError,
)
# Search indexes are large, and say nothing about a user's decisions.
_DERIVED = (
    "sqlite_",
    "entry",
    "revision_fts",
    "window_fts",
    "turn_fts",
    "turn_vector",
    "vector",
    "likeness",
    "entity",
    "mention",
    "relation",
    "link",
)


class Salvaged(NamedTuple):
    """A database with the current schema. The `lost` tables hold only the rows that could be read, if any."""

    path: Path
    is_intact: bool
    lost: frozenset[str] = frozenset()
    # If `revision` is lost, the values of its column `valid_from`, read from an index.
    starts: frozenset[str] = frozenset()


def salvage_database(staging: Staging, snapshot: Path, name: Path) -> Salvaged:
    """Return the readable content of a snapshot of the database `name`. The snapshot stays unchanged."""
    with suppress(Corrupt, Invalid, *DAMAGE):
        return Salvaged(_require_intact(staging, snapshot, name), is_intact=True)
    path = staging.make_path("salvaged")
    with closing(apsw.Connection(str(path))) as target, closing(apsw.Connection(str(snapshot))) as source:
        # With a writable schema, SQLite also opens a truncated file, and skips damaged parts of the schema.
        source.config(apsw.SQLITE_DBCONFIG_WRITABLE_SCHEMA, 1)
        source.config(apsw.SQLITE_DBCONFIG_TRUSTED_SCHEMA, 0)
        migrate.create_tables(target)
        with target:
            for trigger in _list_objects(target, "trigger"):
                target.execute(f"DROP TRIGGER {trigger}")
            tables = [table for table in _list_objects(target, "table") if not table.startswith(_DERIVED)]
            lost = frozenset(table for table in tables if not _copy_table(source, target, table))
            if "project" in lost and _copy_project_names(source, target):
                lost -= {"project"}
            if "node_state" in lost and _copy_old_records(source, target):
                lost -= old_records.list_new_tables()
        starts = _read_starts(source) if "revision" in lost else frozenset()
    return Salvaged(path, is_intact=False, lost=lost, starts=starts)


def _copy_project_names(source: Tx, target: Tx) -> bool:
    """Read the projects from the index of their names, and return whether that worked. No fact is readable without."""
    with suppress(*DAMAGE):
        rows = source.execute("SELECT id, name FROM project INDEXED BY sqlite_autoindex_project_1 ORDER BY name")
        target.executemany("INSERT OR IGNORE INTO project (id, name) VALUES (?, ?)", rows)
        return True
    return False


def _copy_old_records(source: Tx, target: Tx) -> bool:
    """Convert the readable state of a database that is not migrated. Return whether all of it was readable."""
    target.execute(old_records.CREATE_OLD_TABLE)
    is_complete = _copy_table(source, target, old_records.OLD_TABLE)
    old_records.convert_records(target, "main")
    return is_complete


def _read_starts(source: Tx) -> frozenset[str]:
    with suppress(*DAMAGE):
        return frozenset(
            str(at) for (at,) in source.execute("SELECT valid_from FROM revision INDEXED BY revision_briefing")
        )
    return frozenset()


def _require_intact(staging: Staging, snapshot: Path, name: Path) -> Path:
    """Return the snapshot, or a migrated copy of it. Raise if it is damaged or its schema was modified."""
    with staging.connect(snapshot) as tx:
        pending = migrate.list_pending_migrations(tx, str(name), migrate.load_migrations())
        if not migrate.read_version(tx):
            raise Corrupt(f"{name} is empty")
        backup.check_integrity(tx, str(name))
    path = shutil.copyfile(snapshot, staging.make_path("migrated")) if pending else snapshot
    with staging.connect(path) as tx, tx:
        if pending:
            migrate.apply(tx, pending)
        if schema_check.find_differences(tx, migrate.load_migrations()):
            raise Corrupt(f"{name} has a modified schema")
    return path


def _list_objects(tx: Tx, kind: str) -> list[str]:
    return [str(name) for (name,) in tx.execute("SELECT name FROM sqlite_schema WHERE type = ?", (kind,))]


def _copy_table(source: Tx, target: Tx, table: str) -> bool:
    """Copy a table's rows up to the first damaged one. Return whether all were copied."""
    target.execute(f"DELETE FROM {table}")
    try:
        if query_value(source, "SELECT type FROM sqlite_schema WHERE name = ?", (table,)) != "table":
            return False
        columns = sorted(_list_columns(source, table) & _list_columns(target, table))
        names = ", ".join(columns)
        rows = source.execute(f"SELECT {names} FROM {table} NOT INDEXED")
        target.executemany(f"INSERT INTO {table} ({names}) VALUES ({', '.join('?' * len(columns))})", rows)
    except DAMAGE:
        return False
    return True


def _list_columns(tx: Tx, table: str) -> set[str]:
    return {f'"{name}"' for (name,) in tx.execute("SELECT name FROM pragma_table_info(?)", (table,))}
