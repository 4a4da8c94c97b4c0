"""Brings a working copy up to date with PostgreSQL. The caller holds the user's lock or reads from one snapshot."""

import hashlib
from collections.abc import Collection, Sequence
from compression import zstd
from functools import cache
from typing import Any, Literal

import msgspec
from msgspec import Struct, structs
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from cortex.base.version import __version__
from cortex.db.connect import Tx, query_integer
from cortex.db.migrate import load_migrations
from cortex.errors import Corrupt
from cortex.ledger import chain
from cortex.ledger.checkpoint import Signer
from cortex.ledger.mark_entries import ENTRY_KIND
from cortex.memory.facts import change_versions
from cortex.memory.index import full_text
from cortex.memory.search import dialogue_windows, near_duplicates
from cortex.postgres import tables
from cortex.postgres.connections import Connection
from cortex.postgres.signing import RESTORE_HINT
from cortex.postgres.tables import ENTRY_COLUMNS, LOG_ID, PROJECT_ID, REVISION_COLUMNS, ChainRow
from cortex.postgres.working_copy import WorkingCopy

# Every copy has the revisions, their full-text index, the marks and the links. The other parts are loaded on demand:
# the minhashes, the hashes of forgotten texts, and the whole chain with its API keys, imports and erasures.
type Part = Literal["likeness", "forgotten", "history"]
ALL_PARTS: tuple[Part, ...] = ("likeness", "forgotten", "history")

type Rows = list[tuple[Any, ...]]

_IMAGE_SHARE_MIN = 0.75
_INSERT_REVISION = (
    f"INSERT INTO revision ({', '.join(REVISION_COLUMNS)}, project_id, log, retired_log)"
    f" VALUES ({'?, ' * len(REVISION_COLUMNS)}{PROJECT_ID}, {LOG_ID},"
    f" iif(?{REVISION_COLUMNS.index('retired_idx') + 1} IS NULL, NULL, {LOG_ID}))"
)
_INSERT_ENTRY = (
    f"INSERT OR IGNORE INTO transactions ({', '.join(ENTRY_COLUMNS)}, log, project)"
    f" VALUES ({'?, ' * len(ENTRY_COLUMNS)}{LOG_ID}, iif(?2 = 'origin', NULL, (SELECT name FROM project)))"
)
_INSERT_ERASED = (
    "INSERT OR IGNORE INTO fact (id, tail, project_id, erased_at)"
    f" SELECT subject, '', {PROJECT_ID}, ts FROM transactions WHERE kind = 'erase'"
)
_RETIRE = (
    "UPDATE revision SET (retired_at, retired_log, retired_idx) ="
    f" (SELECT ts, log, idx FROM transactions WHERE log = {LOG_ID} AND idx = ?) WHERE rev = ? RETURNING id"
)

# A user below both of these loads faster from their rows. An empty copy has half a megabyte.
IMAGE_REVISIONS_MIN = 128
_IMAGE_BYTES_MIN = 1 << 20
IMAGE_BYTES_MAX = 256 << 20
# An image is replaced after this many new entries, or after this fraction of the user's revisions if that is more.
_NEW_ENTRIES_MIN = 16
_NEW_ENTRIES_ONE_IN = 16
_COUNT_NEW_ERASURES = f"SELECT count(*) FROM transactions WHERE log = {LOG_ID} AND idx >= ? AND kind = 'erase'"


class CopyLoader:
    """One update of a working copy. `signer` is that of the user's chain."""

    def __init__(self, connection: Connection, copy: WorkingCopy, signer: Signer) -> None:
        self._connection = connection
        self._copy = copy
        self._signer = signer

    @property
    def _tx(self) -> Tx:
        return self._copy.tx

    def update(self, parts: Collection[Part]) -> None:
        copy = self._copy
        rows = self._select("chain", ChainRow.__struct_fields__)
        row = ChainRow(*rows[0]) if rows else ChainRow()
        if row != copy.row:
            if not self._apply_new_entries(row):
                self._load_user(row)
            with self._tx:
                self._store_state(row)
            copy.row = row
        loaders = {"likeness": self._load_likeness, "forgotten": self._load_forgotten, "history": self._load_history}
        for part in set(parts) - copy.parts:
            with self._tx:
                loaders[part]()
            copy.parts.add(part)

    def _load_user(self, row: ChainRow) -> None:
        copy = self._copy
        # An entry takes longer to apply than to load, so an image that lacks many is of no use.
        tries_image = not copy.ignores_image and row.image_size > row.size * _IMAGE_SHARE_MIN
        if tries_image and _load_image(self._connection, copy, self._signer) and self._apply_new_entries(row):
            return
        copy.clear()
        copy.has_foreign_image = tries_image
        self._load_rows(row)

    def _load_rows(self, row: ChainRow) -> None:
        if not row.size:
            if self._select("revision", ("id",), "true LIMIT 1"):
                raise Corrupt("the user has stored texts, but no row in the table `chain`", RESTORE_HINT)
            return
        tx = self._tx
        tx.execute("INSERT INTO project (id, name) VALUES (?, ?)", (PROJECT_ID, self._copy.project))
        chain.create_log(tx, self._signer.name, self._signer.vkey, at=row.ts, active=True)
        tx.executemany(_INSERT_ENTRY, self._select("entry", ENTRY_COLUMNS, f"kind = '{ENTRY_KIND}'"))
        self._insert_revisions(self._select("revision", REVISION_COLUMNS))
        dialogue_windows.add_all(tx)

    def _apply_new_entries(self, row: ChainRow) -> bool:
        """Add other hosts' changes. Return False if the copy must be loaded again, as after an erasure or a restore."""
        known = self._copy.row
        if known is None or not known.size:
            return False
        if known.head == row.head:
            return True
        entries = self._select("entry", ENTRY_COLUMNS, f"idx >= {known.size - 1:d} ORDER BY idx")
        continues_copy = entries and entries[0][ENTRY_COLUMNS.index("hash")] == known.head
        if not continues_copy or any(kind == "erase" for _, kind, *_ in entries[1:]):
            return False
        with self._tx:
            self._apply_entries(entries[1:])
        return True

    def _apply_entries(self, entries: Rows) -> None:
        tx = self._tx
        tx.executemany(_INSERT_ENTRY, entries)
        for idx, kind, parent, *_ in entries:
            if kind in {"revise", "retract"} and (row_id := tx.execute(_RETIRE, (idx, parent)).get):
                dialogue_windows.remove_turn(tx, row_id)
                near_duplicates.remove(tx, row_id)
        is_new = f"id > {_find_last_id(tx):d}"
        self._insert_revisions(self._select("revision", REVISION_COLUMNS, is_new))
        current: Rows = tx.execute(f"SELECT id FROM revision WHERE {is_new} AND +retired_at IS NULL").fetchall()
        dialogue_windows.add_turns(tx, [row_id for (row_id,) in current])
        if "likeness" in self._copy.parts:
            self._load_likeness(is_new)
        if "history" in self._copy.parts:
            last_seq = query_integer(tx, "SELECT ifnull(max(seq), 0) FROM attribution")
            self._load_plain_table("attribution", f"seq > {last_seq:d}")
            self._load_plain_table("import_run", f"idx >= {entries[0][0]:d}")

    def _insert_revisions(self, rows: Rows) -> None:
        tx = self._tx
        last_id = _find_last_id(tx)
        tx.executemany(_INSERT_REVISION, ((tables.unescape_content(row[0]), *row[1:]) for row in rows))
        tx.execute(
            "INSERT OR IGNORE INTO fact (id, tail, project_id) SELECT fact_id, '', project_id FROM revision"
            " WHERE id > ?",
            (last_id,),
        )
        full_text.add_after(tx, last_id)

    def _store_state(self, row: ChainRow) -> None:
        tx = self._tx
        tx.execute(
            "UPDATE ledger_log SET size = ?1, head = ?2, range = ?3, ts = ?4, clock = ?5, checkpoints = 1,"
            " sealed_size = ?1, sealed_at = ?4",
            (row.size, row.head, row.range, row.ts, row.clock),
        )
        tx.execute("UPDATE file_state SET attribution_head = ?", (row.attribution_head,))
        change_versions.mark_changed(tx, [self._copy.project])
        tx.execute("DELETE FROM pending")
        self._load_plain_table("pending", f"task <> {tables.WINDOW_KIND}")
        if row.links != (self._copy.row or ChainRow()).links:
            links = msgspec.json.decode(row.links)
            for table in tables.LINK_TABLES:
                tx.execute(f"DELETE FROM {table}")
                if rows := links.get(table):
                    tx.executemany(f"INSERT INTO {table} VALUES ({', '.join('?' * len(rows[0]))})", rows)

    def _load_likeness(self, condition: str = "true") -> None:
        # One statement for each revision would take quadratic time, because of SQLite's statement journal in memory.
        rows = self._select("revision", ("id", "minhashes"), condition)
        self._tx.execute(
            "INSERT OR IGNORE INTO likeness (mark, revision_id) SELECT marks.value, r.value ->> 0"
            " FROM json_each(?) AS r, json_each(r.value ->> 1) AS marks ORDER BY 1, 2",
            (msgspec.json.encode(rows).decode(),),
        )

    def _load_forgotten(self) -> None:
        self._load_plain_table("forgotten_part")

    def _load_history(self) -> None:
        self._tx.executemany(_INSERT_ENTRY, self._select("entry", ENTRY_COLUMNS))
        self._tx.execute(_INSERT_ERASED)
        self._load_plain_table("attribution")
        self._load_plain_table("import_run")

    def _load_plain_table(self, table: str, condition: str = "true") -> None:
        columns = tables.PLAIN_TABLES[table]
        self._tx.executemany(
            f"INSERT OR IGNORE INTO {table} ({', '.join(columns)}) VALUES ({', '.join('?' * len(columns))})",
            self._select(table, columns, condition),
        )

    def _select(self, table: str, columns: Sequence[str], condition: str = "true") -> Rows:
        query = f"SELECT {', '.join(columns)} FROM cortex.{table} WHERE project = %s AND {condition}"
        return self._connection.execute(query, (self._copy.project,), binary=True).fetchall()


def _find_last_id(tx: Tx) -> int:
    return query_integer(tx, "SELECT ifnull(max(id), 0) FROM revision")


# The image of a working copy: a cache in PostgreSQL that spares the next host from indexing all of a user's texts. It
# is encrypted, so that only a host can write it. An erasure deletes it, and the next one has no trace of the text.


class _Image(Struct, array_like=True):
    row: ChainRow
    parts: set[str]
    pages: memoryview


_DECODER = msgspec.msgpack.Decoder(_Image)


def is_due(copy: WorkingCopy) -> bool:
    if copy.row is None:
        return False
    size = query_integer(copy.tx, "SELECT ifnull(max(size), 0) FROM ledger_log")  # includes the unsaved entries
    loses_image = query_integer(copy.tx, _COUNT_NEW_ERASURES, (copy.row.size,)) > 0
    new_entries = size - (0 if copy.has_foreign_image or loses_image else copy.row.image_size)
    if new_entries < _NEW_ENTRIES_MIN:
        return False
    revisions = query_integer(copy.tx, "SELECT count(*) FROM revision")
    if not revisions or revisions > new_entries * _NEW_ENTRIES_ONE_IN:
        return False
    size_bytes = copy.measure_bytes()
    return (revisions >= IMAGE_REVISIONS_MIN or size_bytes >= _IMAGE_BYTES_MIN) and size_bytes <= IMAGE_BYTES_MAX


def save_image(copy: WorkingCopy, signer: Signer) -> None:
    """Replace the user's image. This needs their lock, or it could bring back what an erasure has just deleted."""
    assert copy.row is not None, "the copy is loaded"
    assert copy.connection is not None, "the user is locked"
    encoded = msgspec.msgpack.encode(_Image(copy.row, copy.parts, memoryview(copy.serialize())))
    copy.connection.execute(
        "INSERT INTO cortex.image VALUES (%s, %b) ON CONFLICT (project) DO UPDATE SET data = excluded.data",
        (copy.project, bytes(_make_box(signer).encrypt(zstd.compress(encoded, 1)))),
    )
    copy.row = structs.replace(copy.row, image_size=copy.row.size)
    copy.has_foreign_image = False


def _load_image(connection: Connection, copy: WorkingCopy, signer: Signer) -> bool:
    """Put a copy into the state of the user's image. Return False if there is none that this version can use."""
    query = "SELECT data FROM cortex.image WHERE project = %s"
    row = connection.execute(query, (copy.project,), binary=True).fetchone()
    if row is None:
        return False
    try:
        image = _DECODER.decode(zstd.decompress(_make_box(signer).decrypt(row[0])))
    except CryptoError:
        return False
    copy.deserialize(image.pages)
    copy.row = image.row
    copy.parts = image.parts
    return True


def _make_box(signer: Signer) -> SecretBox:
    """Derive a key that opens only the images of this user and this version of Cortex."""
    return SecretBox(
        hashlib.blake2b(f"{_name_format()} {signer.name}".encode(), key=signer.seed, digest_size=32).digest()
    )


@cache
def _name_format() -> str:
    return f"cortex-scrubbed-image {__version__} {load_migrations()[-1].digest} {ChainRow.__struct_fields__}"
