"""Numbered SQL migrations. Each is applied once, and its SHA-256 is recorded to detect later edits."""

import hashlib
from contextlib import closing
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

import apsw

from cortex.base.times import now
from cortex.db.connect import APPLICATION_ID, Tx, query_integer, query_value
from cortex.db.cortex4_file import is_cortex4, make_migration_error
from cortex.errors import Corrupt, Invalid, Unavailable

_FOLDER = Path(__file__).with_name("migrations")  # `importlib.resources` is slow to import


@dataclass(frozen=True)
class Migration:
    """A numbered SQL file."""

    number: int
    name: str
    sql: str

    @cached_property
    def digest(self) -> str:
        return hashlib.sha256(self.sql.encode()).hexdigest()


@cache
def load_migrations(folder: Path = _FOLDER) -> tuple[Migration, ...]:
    names = sorted(entry.name for entry in folder.iterdir() if entry.name.endswith(".sql"))
    migrations = tuple(
        Migration(int(name[:4]), name, folder.joinpath(name).read_text(encoding="utf-8")) for name in names
    )
    assert [m.number for m in migrations] == list(range(1, len(migrations) + 1)), "migrations are numbered without gaps"
    return migrations


def list_pending_migrations(tx: Tx, path: str, migrations: tuple[Migration, ...]) -> tuple[Migration, ...]:
    """Return the migrations that this database still needs.

    Raises Invalid for another program's database, Unavailable for a newer schema, and Corrupt if an applied migration
    differs from this version's.
    """
    application = query_integer(tx, "PRAGMA application_id")
    if application == 0 and _is_empty(tx):
        return migrations
    if application != APPLICATION_ID:
        if is_cortex4(tx):
            raise make_migration_error(path)
        raise Invalid(
            f"{path} is another program's SQLite file",
            "pass the path of a Cortex database, or a new path",
            reason="unreadable_database",
        )
    if query_integer(tx, "PRAGMA user_version") > len(migrations):
        raise Unavailable(
            f"{path} was written by a newer Cortex (schema {query_value(tx, 'PRAGMA user_version')}, this version "
            "supports "
            f"{len(migrations)})",
            "upgrade Cortex",
        )
    applied = list(tx.execute("SELECT number, sha256 FROM migration ORDER BY number"))
    for migration, (number, digest) in zip(migrations, applied, strict=False):
        if (migration.number, migration.digest) != (number, digest):
            raise Corrupt(
                f"{path} was created with a different version of the migration {migration.name}",
                "install the version of Cortex that created it",
            )
    return migrations[len(applied) :]


def _is_empty(tx: Tx) -> bool:
    """Check for a new file. Litestream may have added its tables before the first migration."""
    from cortex.db import litestream  # most databases are not new

    return litestream.SCHEMA_ROWS.issuperset(tx.execute("SELECT type, name, tbl_name, sql FROM sqlite_schema"))


def apply(tx: Tx, migrations: tuple[Migration, ...]) -> None:
    """Run `migrations` inside the caller's transaction."""
    for migration in migrations:
        tx.execute(migration.sql).fetchall()
        tx.execute(
            "INSERT INTO migration (number, name, sha256, applied_at) VALUES (?, ?, ?, ?)",
            (migration.number, migration.name, migration.digest, now()),
        )
        tx.execute(f"PRAGMA user_version = {migration.number}")
    tx.execute(f"PRAGMA application_id = {APPLICATION_ID}")


def create_tables(connection: apsw.Connection) -> None:
    """Copy the current schema into an empty temporary database, which is faster than running the migrations."""
    with closing(apsw.Connection(":memory:")) as template:
        template.deserialize("main", _serialize_schema(load_migrations()))
        with connection.backup("main", template, "main") as backup:
            backup.step()


@cache
def _serialize_schema(migrations: tuple[Migration, ...]) -> bytes:
    with closing(apsw.Connection(":memory:")) as connection:
        apply(connection, migrations)
        return connection.serialize("main")


def read_version(tx: Tx) -> int:
    """Return the number of the last applied migration, or 0 for an empty database."""
    return query_integer(tx, "PRAGMA user_version")
