"""A witness's state: the last cosigned checkpoint of each log, in a separate SQLite database.

The database uses a rollback journal rather than a write-ahead log, so a copy of the one file is complete. Restoring an
old copy is still dangerous, because it lacks the later cosignatures. A witness that loses its state must be retired.
"""

import hashlib
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, NamedTuple

import apsw

from cortex.base import times
from cortex.base.system.files import stat_or_none
from cortex.db import connect
from cortex.db.sqlite_errors import translate
from cortex.errors import Corrupt, Invalid, Unavailable
from cortex.ledger import merkle
from cortex.ledger.checkpoint import Checkpoint
from cortex.ledger.node_key import SeedFile
from cortex.trust.witnesses import cosignature
from cortex.trust.witnesses.cosignature import WitnessSigner

WITNESS_BUSY_MS = 5_000

_APPLICATION_ID = 0x43747877  # "Ctxw"

# With a rollback journal, a power cut can undo a recent commit unless `synchronous` is EXTRA.
_PRAGMAS = "PRAGMA journal_mode = DELETE; PRAGMA synchronous = EXTRA;"

_SCHEMA = f"""
CREATE TABLE witness (
    id   INTEGER PRIMARY KEY CHECK (id = 1),
    vkey TEXT NOT NULL
) STRICT;
-- `vkey` is the log's key that had signed the note.
CREATE TABLE witnessed (
    origin TEXT PRIMARY KEY,
    size   INTEGER NOT NULL CHECK (size >= 0),
    root   BLOB NOT NULL CHECK (length(root) = {merkle.HASH_BYTES}),
    note   TEXT NOT NULL,
    vkey   TEXT NOT NULL
) STRICT, WITHOUT ROWID;
PRAGMA application_id = {_APPLICATION_ID};
PRAGMA user_version = 1;
"""


class CosignDecision(NamedTuple):
    """The outcome for a checkpoint. `size` is the last cosigned size, and `text` the cosignature or the reason."""

    outcome: Literal["cosigned", "stale", "forked", "unproven"]
    size: int
    text: str


class WitnessState:
    """An open witness database. A mutex serializes threads, and SQLite's lock serializes processes."""

    def __init__(self, connection: apsw.Connection, path: Path, clock: Callable[[], str] = times.now) -> None:
        self._connection = connection
        self._path = path
        self._clock = clock
        self._lock = threading.Lock()

    def close(self) -> None:
        with self._lock:
            self._connection.close()

    def read_vkey(self) -> str | None:
        with self._write_transaction() as tx:
            owner = connect.query_value(tx, "SELECT vkey FROM witness")
        return None if owner is None else str(owner)

    def claim(self, vkey: str) -> None:
        with self._write_transaction() as tx:
            tx.execute("INSERT OR IGNORE INTO witness (id, vkey) VALUES (1, ?)", (vkey,))
            owner = connect.query_value(tx, "SELECT vkey FROM witness")
        if owner != vkey:
            raise Invalid(
                f"{self._path} is the state of {owner}, not of {vkey}",
                "pass the name and the key file that it was created with, or use another state file",
            )

    def advance(
        self, head: Checkpoint, note: str, vkey: str, old: int, proof: Sequence[bytes], signer: WitnessSigner
    ) -> CosignDecision:
        """Cosign a checkpoint if it extends the last one. The caller has verified the log's signature.

        Checking, signing and storing happen in one transaction, so the witness never signs a tree after it has seen a
        larger one. The cosignature is returned only after it is stored.
        """
        with self._write_transaction() as tx:
            row = tx.execute("SELECT size, root FROM witnessed WHERE origin = ?", (head.origin,)).fetchone()
            size, root = (0, merkle.EMPTY_ROOT) if row is None else (int(row[0]), bytes(row[1]))
            refusal = _find_refusal(head, old, proof, size, root)
            if refusal is not None:
                return refusal
            line = self._cosign(note, signer)
            tx.execute(
                "INSERT INTO witnessed (origin, size, root, note, vkey) VALUES (?, ?, ?, ?, ?) ON CONFLICT (origin)"
                " DO UPDATE SET size = excluded.size, root = excluded.root, note = excluded.note, vkey = excluded.vkey",
                (head.origin, head.size, head.root, note + line, vkey),
            )
        return CosignDecision("cosigned", head.size, line)

    def find_cosigned(self, origin_hash: str, signer: WitnessSigner) -> str | None:
        """Return a log's last cosigned checkpoint. `origin_hash` is the SHA-256 of the origin in hex."""
        with self._write_transaction() as tx:
            origins = [str(row[0]) for row in tx.execute("SELECT origin FROM witnessed")]
            origin = next((one for one in origins if hashlib.sha256(one.encode()).hexdigest() == origin_hash), None)
            if origin is None:
                return None
            note = str(connect.query_value(tx, "SELECT note FROM witnessed WHERE origin = ?", (origin,)))
            if f"\n— {signer.name} " not in note:  # Earlier versions did not store their cosignature.
                note += self._cosign(note, signer)
                tx.execute("UPDATE witnessed SET note = ? WHERE origin = ?", (note, origin))
        return note

    def _cosign(self, note: str, signer: WitnessSigner) -> str:
        return cosignature.cosign(note, signer, times.to_micros(self._clock()) // 1_000_000)

    @contextmanager
    def _write_transaction(self) -> Iterator[apsw.Connection]:
        """Open an exclusive write transaction, and roll it back if the block raises."""
        with self._lock:
            try:
                connect.refuse_taken_over(self._connection)
                self._connection.execute("BEGIN IMMEDIATE")
                yield self._connection
                self._connection.execute("COMMIT")
                connect.refuse_taken_over(self._connection)
            except apsw.Error as error:
                raise translate(error, str(self._path)) from None
            finally:
                if self._connection.in_transaction:
                    self._connection.execute("ROLLBACK")


def open_witness(path: Path, name: str) -> tuple[WitnessState, WitnessSigner]:
    """Open the state in `path` and the signing key next to it, creating both on first use.

    Raises Unavailable if only one of them exists, because a witness without its state would cosign anything.
    """
    key = SeedFile(
        path.with_name(f"{path.name}.key"),
        "cortex-witness-key/v1",
        "witness key",
        "restore the correct file, or start a new witness with another state file",
        "make its folder writable, or choose another path for the state",
    )
    # The order matters. A new witness creates the state, then the key, then the row that names the key.
    state = WitnessState(_open_database(path, may_begin=not key.exists()), path)
    try:
        if state.read_vkey() is not None and not key.exists():
            raise Unavailable(f"{path} exists, but its key {key.path} is missing", key.damaged_hint)
        signer = WitnessSigner(name, key.load_or_create())
        state.claim(signer.vkey)
    except BaseException:  # re-raised below
        state.close()
        raise
    return state, signer


def _find_refusal(head: Checkpoint, old: int, proof: Sequence[bytes], size: int, root: bytes) -> CosignDecision | None:
    """Return the reason to refuse a checkpoint, or None. The witness last saw `size` leaves with `root`."""
    if old != size:
        return CosignDecision("stale", size, f"the last cosigned checkpoint has size {size}")
    if head.size == size and head.root != root and size:
        return CosignDecision("forked", size, f"a different root over {size} leaves was already cosigned")
    try:
        if size:
            merkle.verify_consistency(size, head.size, proof, root, head.root)
        elif proof or (head.size == 0 and head.root != merkle.EMPTY_ROOT):
            raise Corrupt("an empty tree must have an empty proof and the empty root")
    except Corrupt as error:
        return CosignDecision("unproven", size, error.message)
    return None


def _open_database(path: Path, *, may_begin: bool) -> apsw.Connection:
    if may_begin:
        connect.create_file(path)
    elif stat_or_none(path) is None:
        raise _make_lost_state_error(path)
    connection = connect.connect(path, busy_timeout_ms=WITNESS_BUSY_MS)
    try:
        connection.execute("BEGIN IMMEDIATE")
        _ensure_schema(connection, path, may_begin=may_begin)
        connection.execute("COMMIT")
        connection.execute(_PRAGMAS).fetchall()
    except apsw.Error as error:
        connection.close()
        raise translate(error, str(path)) from None
    except Invalid, Unavailable:
        connection.close()
        raise
    return connection


def _ensure_schema(tx: apsw.Connection, path: Path, *, may_begin: bool) -> None:
    marks = connect.query_integer(tx, "PRAGMA application_id"), connect.query_integer(tx, "PRAGMA user_version")
    if marks == (_APPLICATION_ID, 1):
        return
    if marks != (0, 0) or connect.query_value(tx, "SELECT 1 FROM sqlite_schema") is not None:
        raise Invalid(f"{path} is not a witness state that this version can read", "pass another file")
    if not may_begin:
        raise _make_lost_state_error(path)
    tx.execute(_SCHEMA)


def _make_lost_state_error(path: Path) -> Unavailable:
    return Unavailable(
        f"the witness state {path} is missing, but its key exists",
        "restore the latest state; if it is lost, remove the key, which others must no longer trust",
    )
