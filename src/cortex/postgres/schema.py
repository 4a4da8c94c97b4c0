"""Creates and migrates the schema `cortex`, and checks that this host may use it."""

import re
import secrets
from pathlib import Path
from typing import NamedTuple

import psycopg

from cortex.db.migrate import Migration, load_migrations
from cortex.errors import Conflict, Corrupt, Invalid, Unavailable
from cortex.postgres.connections import Connection, begin_locking, describe_error

# The first version with the type `halfvec`.
PGVECTOR_VERSION_MIN = (0, 7)
# A starting host waits this long for the others, and loses its turn if it is silent for the shorter time.
SETUP_WAIT_SECONDS = 600
SETUP_HOLD_SECONDS = 20
_MIGRATIONS = Path(__file__).with_name("migrations")
_MIGRATION_LOCK = int.from_bytes(b"cortex")
_EXTENSION = "SELECT extnamespace::regnamespace::text, extversion FROM pg_extension WHERE extname = %s"
_HAS_MIGRATIONS = "SELECT 1 FROM pg_tables WHERE schemaname = 'cortex' AND tablename = 'migration'"
_UNDISTRIBUTED = """
SELECT 'cortex.' || c.relname FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attname = 'project'
WHERE c.relnamespace = 'cortex'::regnamespace AND c.relkind = 'r' AND NOT relation_is_a_known_shard(c.oid)
AND c.oid NOT IN (SELECT logicalrelid FROM pg_dist_partition WHERE partmethod = 'h') ORDER BY c.oid"""


class StoreInfo(NamedTuple):
    """The database's random id, the quoted name of pgvector's schema, and the model of the stored vectors."""

    id: str
    pgvector: str
    embedder: str | None


def prepare_schema(connection: Connection, public_key: bytes) -> StoreInfo:
    """Bring the schema up to date. Any number of hosts may call this at once."""
    if (encoding := connection.execute("SHOW server_encoding").fetchall()[0][0]) != "UTF8":
        raise Invalid(f"the database has the encoding {encoding}", "create it with `ENCODING 'UTF8'`")
    _lock_schema(connection)
    pgvector = _require_pgvector(connection)
    for migration in _list_pending(connection):
        connection.execute(migration.sql.replace("@pgvector@", pgvector))
        connection.execute(
            "INSERT INTO cortex.migration (number, name, sha256) VALUES (%s, %s, %s)",
            (migration.number, migration.name, migration.digest),
        )
    _require_tables(connection)
    store_id, embedder = _identify_store(connection, public_key)
    if connection.execute(_EXTENSION, ("citus",)).fetchone():
        # In the transaction that created the schema, Citus would need a superuser to copy our role to the workers.
        connection.execute("COMMIT")
        _lock_schema(connection)
        _distribute_tables(connection)
    connection.execute("COMMIT")
    return StoreInfo(store_id, pgvector, embedder)


def _lock_schema(connection: Connection) -> None:
    """Begin a transaction, and wait until no other host is setting up the database."""
    begin_locking(connection, SETUP_WAIT_SECONDS, SETUP_HOLD_SECONDS)
    try:
        connection.execute("SELECT pg_advisory_xact_lock(%s)", (_MIGRATION_LOCK,))
    except psycopg.errors.LockNotAvailable:
        raise Unavailable("another host is still migrating the database", "try again when it has finished") from None


def _require_pgvector(connection: Connection) -> str:
    if connection.execute(_EXTENSION, ("vector",)).fetchone() is None:
        try:
            connection.execute("CREATE EXTENSION vector")
        except psycopg.Error as error:
            raise Unavailable(
                f"the database lacks the extension pgvector: {describe_error(error)}",
                "install pgvector on the server, and run `CREATE EXTENSION vector` in this database as a superuser",
            ) from None
    [(schema, version)] = connection.execute(_EXTENSION, ("vector",))
    if tuple(map(int, version.split(".")[:2])) < PGVECTOR_VERSION_MIN:
        needed = ".".join(map(str, PGVECTOR_VERSION_MIN))
        raise Unavailable(
            f"pgvector {version} is too old", f"install {needed} or later, and run `ALTER EXTENSION vector UPDATE`"
        )
    return str(schema)


def _list_pending(connection: Connection) -> tuple[Migration, ...]:
    known = load_migrations(_MIGRATIONS)
    if connection.execute(_HAS_MIGRATIONS).fetchone() is None:
        # Even with IF NOT EXISTS, this would need the right to create schemas.
        if connection.execute("SELECT 1 FROM pg_namespace WHERE nspname = 'cortex'").fetchone() is None:
            connection.execute("CREATE SCHEMA cortex")
        connection.execute(
            "CREATE TABLE cortex.migration (number integer PRIMARY KEY, name text NOT NULL, sha256 text NOT NULL,"
            " applied_at timestamptz NOT NULL DEFAULT now())"
        )
    applied = connection.execute("SELECT number, sha256 FROM cortex.migration ORDER BY number").fetchall()
    if len(applied) > len(known):
        raise Unavailable(
            f"the database was written by a newer Cortex (schema {applied[-1][0]}, this version supports {len(known)})",
            "upgrade Cortex",
        )
    for migration, row in zip(known, applied, strict=False):
        if row != (migration.number, migration.digest):
            raise Corrupt(
                f"the database was created with a different version of the migration {migration.name}",
                "install the version of Cortex that created it",
            )
    return known[len(applied) :]


def _require_tables(connection: Connection) -> None:
    """Refuse an incomplete restore. By default, `psql` and `pg_restore` continue after an error."""
    scripts = "\n".join(migration.sql for migration in load_migrations(_MIGRATIONS))
    existing = {name for (name,) in connection.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'cortex'")}
    if missing := [name for name in re.findall(r"CREATE TABLE cortex\.(\w+)", scripts) if name not in existing]:
        raise Corrupt(
            f"the schema `cortex` lacks these tables: {', '.join(missing)}",
            "restore the whole schema again, into a new database that has pgvector",
        )


def _identify_store(connection: Connection, public_key: bytes) -> tuple[str, str | None]:
    row = connection.execute("SELECT id, public_key, embedder FROM cortex.store").fetchone()
    if row is None:
        row = (secrets.token_hex(16), public_key, None)
        connection.execute("INSERT INTO cortex.store (id, public_key, embedder) VALUES (%s, %s, %s)", row)
    store_id, stored_key, embedder = row
    if stored_key != public_key:
        raise Conflict(
            "the database was set up with another signing key", "set CORTEX_SIGNING_KEY to the key of the other hosts"
        )
    return store_id, embedder


def _distribute_tables(connection: Connection) -> None:
    """Put all rows of one user on one worker, so that a request needs no distributed transaction."""
    for (table,) in connection.execute(_UNDISTRIBUTED).fetchall():
        # One unlogged table would keep Citus from moving any user's shards while they take writes.
        if table == "cortex.image":
            connection.execute("ALTER TABLE cortex.image SET LOGGED")
        colocate_with = "none" if table == "cortex.chain" else "cortex.chain"
        connection.execute(
            "SELECT create_distributed_table(%s, 'project', colocate_with => %s)", (table, colocate_with)
        )
