"""The mirror writer. It sends changes in numbered batches, so that either side can recover from a crash."""

import hashlib
import secrets
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from cortex.backup.mirror.manifest import MirrorManifest
from cortex.backup.mirror.protocol import SurrealConnection
from cortex.backup.mirror.records import EDGE_TABLES, NODE_TABLES, MirrorRecord, decode_key
from cortex.errors import Conflict

BATCH_RECORDS = 250
BATCH_BYTES = 512 << 10

_STATE = "writer"

# Increase this number when the record format changes. Every mirror is then rebuilt.
FORMAT = 1
TABLES = (*NODE_TABLES, *EDGE_TABLES, "cortex_mirror")

OWN_MARK = "Kept by Cortex"
_OWN_COMMENT = f"COMMENT '{OWN_MARK}'"

# Sending a batch twice is harmless. The IF rejects a batch that timed out and then arrives after a later one.
# UPSERT cannot create an edge, and SurrealDB 3 cannot insert one that the same transaction has deleted.
WRITE_BATCH = """
BEGIN;
LET $state = (SELECT * FROM ONLY cortex_mirror:state);
IF $state.writer != $writer OR $state.batch < $confirmed OR $state.batch > $batch {
    THROW 'the mirror was changed from elsewhere, or the endpoints do not serve the same database'
};
DELETE $deleted;
FOR $node IN $nodes { UPSERT $node.id CONTENT $node RETURN NONE };
FOR $edge IN $edges {
    IF record::exists($edge.id) { UPDATE $edge.id CONTENT $edge RETURN NONE } ELSE { INSERT RELATION $edge RETURN NONE }
};
UPDATE cortex_mirror:state SET batch = $batch, written_at = time::now() RETURN NONE;
COMMIT;
"""

RESET_TABLES = "\n".join(
    [
        "BEGIN;",
        # This table is never removed: SurrealDB 3 would drop the new state together with the old table.
        f"DEFINE TABLE IF NOT EXISTS cortex_mirror TYPE NORMAL SCHEMALESS {_OWN_COMMENT};",
        "LET $state = (SELECT * FROM ONLY cortex_mirror:state);",
        "IF $state.writer = $writer AND $state.batch > $batch { THROW 'outdated reset' };",
        *(f"REMOVE TABLE IF EXISTS {table};" for table in (*NODE_TABLES, *EDGE_TABLES)),
        *(
            f"DEFINE TABLE {table} TYPE {'RELATION' if table in EDGE_TABLES else 'NORMAL'} SCHEMALESS {_OWN_COMMENT};"
            for table in (*NODE_TABLES, *EDGE_TABLES)
        ),
        f"UPSERT cortex_mirror:state SET writer = $writer, batch = $batch, format = {FORMAT};",
        "COMMIT;",
    ]
)


class WriterState(Struct):
    """The writer's progress. `memory` identifies the database.

    The mirror's batch number must be between `confirmed` and `attempted`.
    """

    name: str
    memory: str
    confirmed: int = 0
    attempted: int = 0


class MirrorWriter:
    """A writer for one mirror. `written` and `deleted` count the records since the writer was created."""

    def __init__(self, connection: SurrealConnection, manifest: MirrorManifest, memory_id: str) -> None:
        self.manifest = manifest
        self.written = self.deleted = 0
        self._connection = connection
        self._memory_id = memory_id
        self._state = manifest.read_state(_STATE, WriterState) or WriterState(secrets.token_hex(8), memory_id)

    @property
    def has_history(self) -> bool:
        """True if this manifest has ever been used to send a batch."""
        return self._state.attempted > 0

    def matches_mirror(self) -> bool:
        """Check whether the mirror matches the manifest. Raises Conflict if it was filled from another database."""
        head = read_head(self._connection)
        if head.writer is not None:
            self.require_same_database(head.writer)
        return head.is_intact and self._state.confirmed <= head.batch <= self._state.attempted

    def require_same_database(self, last_writer: str | None = None) -> None:
        if self._state.memory != self._memory_id or last_writer not in (None, self._state.name):
            raise Conflict(
                "the mirror was filled from a different database",
                "run `cortex mirror rebuild` to overwrite it, or set another surreal.database",
            )

    def is_overtaken(self) -> bool:
        """Check whether another process has sent batches since this writer was created."""
        return self.manifest.read_state(_STATE, WriterState) not in (None, self._state)

    def reset(self) -> None:
        batch = max(self._state.attempted, read_head(self._connection).batch) + 1
        self._state = WriterState(self._state.name, self._memory_id, batch, batch)
        with self.manifest.db:
            self.manifest.clear()
            self.manifest.write_state(_STATE, self._state)
        self._connection.query(RESET_TABLES, {"writer": self._state.name, "batch": batch})

    def replace(self, scope: str, old_keys: Iterable[str], records: Sequence[MirrorRecord]) -> None:
        deleted_keys = sorted(set(old_keys) - {record.key.encode() for record in records})
        for start in range(0, len(deleted_keys), BATCH_RECORDS):
            self._send(scope, [], deleted_keys[start : start + BATCH_RECORDS])
        batch = []
        size = 0
        for record in records:
            encoded = msgspec.json.encode(record.fields)
            digest = hashlib.blake2b(encoded, digest_size=12).digest()
            if not self.manifest.has_record(record.key, digest):
                batch.append((record, digest))
                size += len(encoded)
            if len(batch) >= BATCH_RECORDS or size >= BATCH_BYTES:
                self._send(scope, batch, [])
                batch = []
                size = 0
        if batch:
            self._send(scope, batch, [])

    def _send(self, scope: str, batch: Sequence[tuple[MirrorRecord, bytes]], deleted_keys: Sequence[str]) -> None:
        state = self._state
        manifest = self.manifest
        state.attempted += 1
        with manifest.db:
            manifest.write_state(_STATE, state)
            manifest.mark_unconfirmed(scope, (record for record, _ in batch), deleted_keys)
        rows = [{**record.fields, "id": record.key} for record, _ in batch]
        parameters = {
            "writer": state.name,
            "confirmed": state.confirmed,
            "batch": state.attempted,
            "deleted": list(map(decode_key, deleted_keys)),
            "nodes": [row for row in rows if row["id"].table not in EDGE_TABLES],
            "edges": [row for row in rows if row["id"].table in EDGE_TABLES],
        }
        self._connection.query(WRITE_BATCH, parameters)
        state.confirmed = state.attempted
        with manifest.db:
            manifest.write_state(_STATE, state)
            manifest.confirm(((record.key, digest) for record, digest in batch), deleted_keys)
        self.written += len(batch)
        self.deleted += len(deleted_keys)


# The mirror's tables in SurrealDB, and the SurrealQL that changes them. All data is bound as parameters.


class MirrorHead(NamedTuple):
    """The mirror's last writer and batch number. `is_intact` is true if all tables exist in the current format."""

    writer: str | None
    batch: int
    is_intact: bool


def read_head(connection: SurrealConnection) -> MirrorHead:
    """Read the mirror's state. Raises Conflict if a table that Cortex did not create has one of the mirror's names."""
    (info,) = connection.query("INFO FOR DB", {})
    present = {name: definition for name, definition in info["tables"].items() if name in TABLES}
    if foreign := sorted(name for name, definition in present.items() if _OWN_COMMENT not in definition):
        raise Conflict(
            f"the SurrealDB database has conflicting tables that Cortex did not create: {', '.join(foreign)}",
            "set surreal.database to another database, or remove these tables",
        )
    # SurrealDB 3 refuses to read a table that does not exist.
    states = connection.query("SELECT * FROM cortex_mirror:state", {})[0] if "cortex_mirror" in present else []
    state: dict[str, Any] = states[0] if states else {}
    is_intact = len(present) == len(TABLES) and state.get("format") == FORMAT
    return MirrorHead(state.get("writer"), state.get("batch", 0), is_intact)


def has_foreign_definitions(connection: SurrealConnection, namespace: str, database: str) -> bool:
    """Check whether the engine holds a namespace, database, table, function or user that Cortex did not create."""
    own = {"namespaces": {namespace}, "databases": {database}, "tables": set(TABLES)}
    return any(
        set(names) - own.get(kind, set())
        for level in connection.query("INFO FOR ROOT; INFO FOR NS; INFO FOR DB", {})
        for kind, names in level.items()
        if kind not in {"compatibility", "config", "nodes", "system"}
    )
