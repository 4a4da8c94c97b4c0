"""Sends the records that differ from the manifest, in numbered batches that survive a crash on either side."""

import hashlib
import secrets
from collections.abc import Iterable, Sequence

import msgspec
from msgspec import Struct

from cortex.backup.mirror import schema
from cortex.backup.mirror.manifest import MirrorManifest
from cortex.backup.mirror.protocol import SurrealConnection
from cortex.backup.mirror.records import EDGE_TABLES, MirrorRecord, decode_key
from cortex.errors import Conflict

BATCH_RECORDS = 250
BATCH_BYTES = 512 << 10

_STATE = "writer"


class WriterState(Struct):
    """`memory` identifies the memory file. The mirror's batch must lie between `confirmed` and `attempted`."""

    name: str
    memory: str
    confirmed: int = 0
    attempted: int = 0


class MirrorWriter:
    """`written` and `deleted` count records since it was made."""

    def __init__(self, connection: SurrealConnection, manifest: MirrorManifest, memory_id: str) -> None:
        self.manifest = manifest
        self.written = self.deleted = 0
        self._connection = connection
        self._memory_id = memory_id
        self._state = manifest.read_state(_STATE, WriterState) or WriterState(secrets.token_hex(8), memory_id)

    @property
    def has_history(self) -> bool:
        """Whether anything was ever sent."""
        return self._state.attempted > 0

    def matches_mirror(self) -> bool:
        """Whether the mirror holds what the manifest lists. Raises Conflict if it belongs to another memory file."""
        head, state = schema.read_head(self._connection), self._state
        if head.writer is not None and (head.writer, state.memory) != (state.name, self._memory_id):
            raise Conflict(
                "the mirror was filled from a different memory file",
                "`cortex mirror rebuild` replaces it with this one; or set another surreal.database",
            )
        return head.is_intact and state.confirmed <= head.batch <= state.attempted

    def is_overtaken(self) -> bool:
        """Whether another process has sent batches since this writer was made."""
        return self.manifest.read_state(_STATE, WriterState) not in (None, self._state)

    def reset(self) -> None:
        """Empty the mirror's tables and the manifest."""
        batch = max(self._state.attempted, schema.read_head(self._connection).batch) + 1
        self._state = WriterState(self._state.name, self._memory_id, batch, batch)
        with self.manifest.db:
            self.manifest.clear()
            self.manifest.write_state(_STATE, self._state)
        self._connection.query(schema.RESET_TABLES, {"writer": self._state.name, "batch": batch})

    def replace(self, scope: str, old_keys: Iterable[str], records: Sequence[MirrorRecord]) -> None:
        """Make the mirror hold `records` in place of those under `old_keys`."""
        gone = sorted(set(old_keys) - {record.key.encode() for record in records})
        for start in range(0, len(gone), BATCH_RECORDS):
            self._send(scope, [], gone[start : start + BATCH_RECORDS])
        batch, size = [], 0
        for record in records:
            encoded = msgspec.json.encode(record.fields)
            digest = hashlib.blake2b(encoded, digest_size=12).digest()
            if not self.manifest.has_record(record.key, digest):
                batch.append((record, digest))
                size += len(encoded)
            if len(batch) >= BATCH_RECORDS or size >= BATCH_BYTES:
                self._send(scope, batch, [])
                batch, size = [], 0
        if batch:
            self._send(scope, batch, [])

    def _send(self, scope: str, batch: Sequence[tuple[MirrorRecord, bytes]], gone: Sequence[str]) -> None:
        state, manifest = self._state, self.manifest
        state.attempted += 1
        with manifest.db:
            manifest.write_state(_STATE, state)
            manifest.announce(scope, (record for record, _ in batch), gone)
        rows = [{**record.fields, "id": record.key} for record, _ in batch]
        edges = [row for row in rows if row["id"].table in EDGE_TABLES]
        parameters = {
            "writer": state.name,
            "confirmed": state.confirmed,
            "batch": state.attempted,
            # UPSERT cannot make an edge, so an edge is deleted and inserted.
            "deleted": [*map(decode_key, gone), *(edge["id"] for edge in edges)],
            "nodes": [row for row in rows if row["id"].table not in EDGE_TABLES],
            "edges": edges,
        }
        self._connection.query(schema.WRITE_BATCH, parameters)
        state.confirmed = state.attempted
        with manifest.db:
            manifest.write_state(_STATE, state)
            manifest.confirm(((record.key, digest) for record, digest in batch), gone)
        self.written += len(batch)
        self.deleted += len(gone)
