"""The manifest: a SQLite file next to the database that lists the mirror's records and the pending changes."""

from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from cortex.backup.mirror.records import MirrorRecord, RecordKey, decode_key
from cortex.db.connect import connect, create_file, enable_wal, query_value
from cortex.errors import Corrupt, Invalid

MANIFEST_NAME = "manifest.db"
_BUSY_MS = 10_000
_PAGES_KIB = 4_000
_SCHEMA = """
CREATE TABLE IF NOT EXISTS state (name TEXT PRIMARY KEY, value BLOB NOT NULL) STRICT, WITHOUT ROWID;

-- `digest` is NULL while it is unknown what the mirror has under the key. Edges have a `source` and a `target`.
CREATE TABLE IF NOT EXISTS record (
    key TEXT PRIMARY KEY, scope TEXT NOT NULL, owner TEXT NOT NULL, source TEXT, target TEXT, digest BLOB
) STRICT;
CREATE INDEX IF NOT EXISTS record_owner ON record (scope, owner);
CREATE INDEX IF NOT EXISTS record_source ON record (source) WHERE source NOT NULL;
CREATE INDEX IF NOT EXISTS record_target ON record (target) WHERE target NOT NULL;
CREATE INDEX IF NOT EXISTS record_unconfirmed ON record (scope) WHERE digest IS NULL;

-- The facts and entities that have to be compared.
CREATE TABLE IF NOT EXISTS queue (scope TEXT, owner TEXT, PRIMARY KEY (scope, owner)) STRICT, WITHOUT ROWID;

-- See fact_changes.py.
CREATE TABLE IF NOT EXISTS mark (fact TEXT, mark TEXT, PRIMARY KEY (fact, mark)) STRICT, WITHOUT ROWID;
"""


class MirrorManifest:
    """An open manifest. A scope is a group of records that sync together: facts, entities, or part of a workspace."""

    def __init__(self, folder: Path) -> None:
        create_file(folder / MANIFEST_NAME)
        try:
            self.db = connect(folder / MANIFEST_NAME, busy_timeout_ms=_BUSY_MS, pages_kib=_PAGES_KIB)
        except (Corrupt, Invalid) as error:
            raise Corrupt(error.message, "delete it and run `cortex mirror rebuild`") from error
        enable_wal(self.db, _BUSY_MS)
        # NORMAL is safe here: if a power cut loses commits, the batch numbers no longer match and the mirror is
        # rebuilt.
        self.db.execute(f"PRAGMA synchronous = NORMAL; {_SCHEMA}")

    def read_state[T](self, name: str, kind: type[T]) -> T | None:
        stored = query_value(self.db, "SELECT value FROM state WHERE name = ?", (name,))
        return msgspec.json.decode(stored, type=kind) if isinstance(stored, bytes) else None

    def write_state(self, name: str, state: object) -> None:
        self.db.execute("INSERT OR REPLACE INTO state VALUES (?, ?)", (name, msgspec.json.encode(state)))

    def delete_state(self, name: str) -> None:
        self.db.execute("DELETE FROM state WHERE name = ?", (name,))

    def list_states(self, prefix: str) -> list[str]:
        return [name for (name,) in self.db.execute("SELECT name FROM state") if name.startswith(prefix)]

    def enqueue(self, scope: str, owners: Iterable[str]) -> None:
        with self.db:
            self.db.executemany("INSERT OR IGNORE INTO queue VALUES (?, ?)", ((scope, owner) for owner in owners))

    def dequeue(self, scope: str, owners: Iterable[str]) -> None:
        with self.db:
            self.db.executemany("DELETE FROM queue WHERE scope = ? AND owner = ?", ((scope, one) for one in owners))

    def list_queued(self, scope: str, limit: int = -1) -> list[str]:
        rows = self.db.execute("SELECT owner FROM queue WHERE scope = ? LIMIT ?", (scope, limit))
        return [owner for (owner,) in rows]

    def list_keys(self, scope: str, owners: Iterable[str]) -> list[str]:
        sql = "SELECT key FROM record WHERE scope = ? AND owner = ?"
        return [key for owner in owners for (key,) in self.db.execute(sql, (scope, owner))]

    def list_keys_between(self, scope: str, after: str, last: str | None, limit: int = -1) -> list[str]:
        """Return the keys of the records whose owners sort after `after`, up to and including `last`."""
        # In SQLite, a blob sorts after any text, so x'' means no upper bound.
        sql = "SELECT key FROM record WHERE scope = ? AND owner > ? AND owner <= ifnull(?, x'') LIMIT ?"
        return [key for (key,) in self.db.execute(sql, (scope, after, last, limit))]

    def list_targets(self, keys: Iterable[str]) -> set[RecordKey]:
        sql = "SELECT target FROM record WHERE key = ? AND target NOT NULL"
        return {decode_key(target) for key in keys for (target,) in self.db.execute(sql, (key,))}

    def has_record(self, key: RecordKey, digest: bytes) -> bool:
        return bool(digest == query_value(self.db, "SELECT digest FROM record WHERE key = ?", (key.encode(),)))

    def has_unconfirmed(self, scope: str) -> bool:
        sql = "SELECT 1 FROM record INDEXED BY record_unconfirmed WHERE scope = ? AND digest IS NULL LIMIT 1"
        return query_value(self.db, sql, (scope,)) is not None

    def count_records(self, table: str) -> int:
        prefix = f'["{table}"'
        [(count,)] = self.db.execute("SELECT count(*) FROM record WHERE key > ?1 AND key < ?1 || '~'", (prefix,))
        return int(count)

    def mark_unconfirmed(self, scope: str, records: Iterable[MirrorRecord], deleted: Sequence[str]) -> None:
        """Mark the records that a batch will change as unconfirmed.

        This includes the edges of deleted records, because SurrealDB deletes those too.
        """
        for record in records:
            ends = (record.fields[end].encode() if end in record.fields else None for end in ("in", "out"))
            row = (record.key.encode(), scope, record.owner, *ends)
            self.db.execute("INSERT OR REPLACE INTO record VALUES (?, ?, ?, ?, ?, NULL)", row)
        for column in ("key", "source", "target"):
            self.db.executemany(f"UPDATE record SET digest = NULL WHERE {column} = ?", [(key,) for key in deleted])

    def confirm(self, digests: Iterable[tuple[RecordKey, bytes]], deleted: Sequence[str]) -> None:
        """Record that SurrealDB has committed a batch."""
        rows = [(digest, key.encode()) for key, digest in digests]
        self.db.executemany("UPDATE record SET digest = ? WHERE key = ?", rows)
        self.db.executemany("DELETE FROM record WHERE key = ?", [(key,) for key in deleted])

    def clear(self) -> None:
        self.db.execute("DELETE FROM state; DELETE FROM record; DELETE FROM queue; DELETE FROM mark")

    def close(self) -> None:
        self.db.close()
