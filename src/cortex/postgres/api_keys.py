"""The API keys of all servers on one database. These functions block their thread."""

from collections.abc import Iterator
from contextlib import closing, contextmanager

import psycopg

from cortex.base import times
from cortex.base.system import forks
from cortex.db.connect import Tx
from cortex.ops.journal import OutcomeUnknown
from cortex.ops.permissions import Permissions
from cortex.postgres.connections import Connections, describe_error, translate_errors
from cortex.postgres.tables import ChainRow
from cortex.postgres.transactions import LOCK_HOLD_SECONDS
from cortex.postgres.working_copy import WorkingCopy
from cortex.trust.access.api_key_records import VALID
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess, build_permissions
from cortex.trust.ops.people.api_keys import BASE_COLUMNS, decode_key_row

_LOCK = int.from_bytes(b"ctx_keys")
_ALL_COLUMNS = f"{BASE_COLUMNS}, hash"
_COPY = f"INSERT INTO api_key ({_ALL_COLUMNS}) VALUES (?{', ?' * _ALL_COLUMNS.count(',')})"
_SAVE = (
    f"INSERT INTO cortex.api_key ({_ALL_COLUMNS}) VALUES (%s{', %s' * _ALL_COLUMNS.count(',')})"
    " ON CONFLICT (id) DO UPDATE SET revoked_at = excluded.revoked_at"
)
_FIND = (
    f"SELECT {BASE_COLUMNS}, NULL, ARRAY(SELECT lower(agent) FROM cortex.api_key WHERE k.agent IS NULL"
    " AND agent IS NOT NULL AND revoked_at IS NULL) FROM cortex.api_key AS k"
    " WHERE hash = %s AND revoked_at IS NULL"
)


@contextmanager
def edit_keys(connections: Connections) -> Iterator[WorkingCopy]:
    """Yield a copy with all API keys, and save its changes. Hosts take turns, which keeps the names unique."""
    connections.fetch("SELECT 1")  # replaces lost connections, since the block cannot be repeated
    with (
        forks.GATE.delay_fork(),
        translate_errors(),
        connections.borrow() as connection,
        closing(WorkingCopy()) as copy,
    ):
        connection.execute(
            "BEGIN ISOLATION LEVEL READ COMMITTED;"
            f" SET LOCAL idle_in_transaction_session_timeout = '{LOCK_HOLD_SECONDS}s';"
            f" SELECT pg_advisory_xact_lock({_LOCK})"
        )
        before = set(connection.execute(f"SELECT {_ALL_COLUMNS} FROM cortex.api_key"))
        copy.tx.executemany(_COPY, list(before))
        copy.row = ChainRow()
        yield copy
        for row in set(copy.tx.execute(f"SELECT {_ALL_COLUMNS} FROM api_key")) - before:
            connection.execute(_SAVE, row)
        try:
            connection.commit()
        except psycopg.Error as error:
            raise OutcomeUnknown(f"PostgreSQL did not confirm the commit: {describe_error(error)}") from None


def find_access(connections: Connections, hashed: bytes) -> ApiKeyAccess | None:
    """Return the access of a key that is not revoked. It may have expired."""
    rows = connections.fetch(_FIND, (hashed,))
    if not rows:
        return None
    *row, bound_agents = rows[0]
    key = decode_key_row(row)
    return ApiKeyAccess(key.name, build_permissions(key, frozenset(bound_agents)), key.per_minute)


def record_use(connections: Connections, key_id: str) -> None:
    # Waiting for a missing standby would hold up the lookups, and so every read.
    connections.fetch(
        "UPDATE cortex.api_key SET last_used_at = %s WHERE id = (SELECT id FROM cortex.api_key WHERE id = %s"
        " FOR UPDATE SKIP LOCKED) RETURNING set_config('synchronous_commit', 'off', true)",
        (times.now(), key_id),
    )


def has_valid_key(connections: Connections) -> bool:
    query = f"SELECT 1 FROM cortex.api_key WHERE {VALID.replace('?', '%s')} LIMIT 1"
    return bool(connections.fetch(query, (times.now(),)))


def add_key_name(tx: Tx, grant: Permissions) -> None:
    """Put the name of the caller's API key in a user's copy, where the journal looks it up. The row is not saved."""
    if grant.key is not None:
        tx.execute(
            "INSERT OR IGNORE INTO api_key (id, name, hash, scope, created_at, created_by)"
            " VALUES (?1, ?2, CAST(?1 AS BLOB), ?3, '', '')",
            (grant.key, grant.key_name, grant.scope),
        )
