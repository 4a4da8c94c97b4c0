"""The mirror writer. It sends changes in numbered batches, so that either side can recover from a crash."""

import hashlib
import secrets
from collections.abc import Iterable, Sequence

import msgspec
from msgspec import Struct

from cortex.backup.mirror import schema
from cortex.backup.mirror.manifest import MirrorManifest
from cortex.backup.mirror.protocol import EDGE_TABLES, MirrorRecord, SurrealConnection, decode_key
from cortex.errors import Conflict

BATCH_RECORDS = 250
BATCH_BYTES = 512 << 10

_STATE = "writer"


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
        head = schema.read_head(self._connection)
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
        batch = max(self._state.attempted, schema.read_head(self._connection).batch) + 1
        self._state = WriterState(self._state.name, self._memory_id, batch, batch)
        with self.manifest.db:
            self.manifest.clear()
            self.manifest.write_state(_STATE, self._state)
        self._connection.query(schema.RESET_TABLES, {"writer": self._state.name, "batch": batch})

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
        self._connection.query(schema.WRITE_BATCH, parameters)
        state.confirmed = state.attempted
        with manifest.db:
            manifest.write_state(_STATE, state)
            manifest.confirm(((record.key, digest) for record, digest in batch), deleted_keys)
        self.written += len(batch)
        self.deleted += len(deleted_keys)
