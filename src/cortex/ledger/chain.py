"""The append-only log in the database: starting one, appending to it, reading leaves and nodes for proofs.

An append reads the log's state row inside the caller's transaction, so concurrent processes cannot fork the chain, and
costs O(log n). Entries of one command form a batch: `batch` is the index of its first leaf, `batch_n` their number.
Commands that follow each other in a transaction share the state: it is read once, and written after the last.
"""

import secrets
from typing import Any

from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.db.bulk_rows import insert_rows
from cortex.db.connect import Tx
from cortex.errors import Corrupt, Invalid, Unavailable
from cortex.ledger import encoding, merkle
from cortex.ledger.stored_log import LogLayout, StoredLog

LOG = "transactions"
LAYOUT = LogLayout(
    name=LOG,
    title="ledger",
    command="ledger",
    leaf_table="transactions",
    position_column="idx",
    first_position=0,
    node_table="ledger_node",
    checkpoint_table="ledger_checkpoint",
    checkpoint_number_column="seq",
)

# The columns of a leaf in the order of its bytes.
LEAF_COLUMNS = "actor, batch, batch_n, digest, idx, kind, parent, prev, project, rev, subject, ts, v"


class LogState(Struct, frozen=True):
    """The state row of a log: what an append needs, and what a checkpoint says.

    `seen` is the time of the newest entry taken from other nodes; None in a file that never took any.
    """

    id: int
    origin: str
    vkey: str
    active: bool
    size: int
    head: bytes
    range: bytes
    ts: str
    clock: int
    checkpoints: int
    sealed_size: int
    sealed_at: str | None
    seen: str | None = None

    @property
    def root(self) -> bytes:
        """The root of the tree over all leaves."""
        return merkle.range_root(merkle.range_decode(self.range, self.size), self.size)

    @property
    def incarnation(self) -> str:
        """What tells this origin from every other one of its node."""
        return self.origin.rpartition("/")[2]


class EntryPosition(Struct, frozen=True):
    """Where an entry stands: known before its bytes are, since those need the size of the batch."""

    log: int
    idx: int
    ts: str
    rev: str | None


class _Entry(Struct, frozen=True):
    kind: str
    subject: str | None
    project: str | None
    digest: bytes | None
    parent: str | None
    placed: EntryPosition


def new_origin(node: str | None = None) -> str:
    """An origin nobody else has: the node's name and a random incarnation, 64 bits each."""
    return f"cortex/{LOG}/{node or secrets.token_hex(8)}/{secrets.token_hex(8)}"


def node_name(origin: str) -> str:
    """The node's name in an origin."""
    return origin.split("/")[2]


def logs(tx: Tx) -> list[LogState]:
    """The state of every transactions log in the file, in the order in which it got them; the active one last."""
    return [_state(row) for row in tx.execute(f"{_STATE} ORDER BY active AND seen IS NOT NULL, id")]


def active_log(tx: Tx) -> LogState | None:
    """The state of the log that this file appends to; None before `start`."""
    row = tx.execute(f"{_STATE} WHERE active = 1 AND log = '{LOG}'").fetchone()
    return None if row is None else _state(row)


def find_log(tx: Tx, origin: str) -> LogState | None:
    """The state of an origin's log, if the file holds it."""
    row = tx.execute(f"{_STATE} WHERE origin = ?", (origin,)).fetchone()
    return None if row is None else _state(row)


def create_log(tx: Tx, origin: str, vkey: str, *, at: str, active: bool) -> LogState:
    """Make the state row of a log whose first entry will bear the time `at`."""
    tx.execute(
        "INSERT INTO ledger_log (log, origin, vkey, active, size, head, range, ts, clock, checkpoints, "
        "sealed_size) VALUES (?, ?, ?, ?, 0, ?, x'', ?, 0, 0, 0)",
        (LOG, origin, vkey, active, bytes.fromhex(encoding.origin_link(origin)), at),
    )
    created = find_log(tx, origin)
    assert created is not None
    return structs.replace(created, seen=None)  # which would move the first entry's time


def start_log(tx: Tx, origin: str, vkey: str, *, at: str, actor: str) -> LogState:
    """Begin a log and make it the active one. Its first leaf names the log before it, if any, with size and root."""
    before = active_log(tx)
    parent = None
    if before is not None:
        parent = f"{before.origin} {before.size} {before.root.hex()}"
        tx.execute("UPDATE ledger_log SET active = 0 WHERE id = ?", (before.id,))
        # Strictly later: entries of two logs that bear the same time are ordered by their random origins.
        at = max(at, _just_after(before.ts) if times.is_stored(before.ts) else before.ts)
    log = LogAppender(create_log(tx, origin, vkey, at=at, active=True))
    log.begin(at, actor)
    log.add("origin", subject=vkey, parent=parent)
    log.end()
    log.flush(tx)
    begun = active_log(tx)
    assert begun is not None
    return begun


def write_entries(
    tx: Tx, after: LogState, rows: list[tuple[object, ...]], nodes: list[tuple[int, int, int, bytes]]
) -> None:
    """Insert leaves and roots of complete subtrees, and store the log's state `after` them."""
    insert_rows(tx, _INSERT, rows)
    tx.executemany("INSERT INTO ledger_node (log, level, idx, hash) VALUES (?, ?, ?, ?)", nodes)
    tx.execute(
        "UPDATE ledger_log SET size = ?, head = ?, range = ?, ts = ?, clock = ? WHERE id = ?",
        (after.size, after.head, after.range, after.ts, after.clock, after.id),
    )


def _just_after(ts: str) -> str:
    return times.later(ts, seconds=1e-6)


# What to do about a state row that nothing of ours wrote.
EDITED = (
    "somebody edited the file: `cortex ledger verify` and `cortex vote-ledger verify` say where; restore a backup with"
    " `cortex restore FROM`"
)

# What the 14 hex digits of a `rev` can hold: up to the year 4253.
MICROS_END = 1 << 56


class LogAppender:
    """The end of a log in one transaction. Each command begins, adds its entries and ends; `flush` writes them."""

    def __init__(self, state: LogState) -> None:
        """`state` was read in this transaction. Raises Corrupt where nothing of ours wrote it."""
        if not times.is_stored(state.ts) or not 0 <= state.clock <= limits.SEQ_MAX:
            raise Corrupt(f"the ledger's state row says {state.ts[:40]!r} and {state.clock}", EDITED)
        self.opened = self._state = state
        self._incarnation = state.incarnation
        self._range = merkle.range_decode(state.range, state.size)
        self._size = state.size
        self._head = state.head
        # Of the last entry: `rev` counts the entries of one microsecond.
        self._last = state.ts
        self._clock = state.clock
        self._next = 0
        self.actor = ""
        self.ts = state.ts
        self._micros = ""
        self.entries: list[_Entry] = []
        # What `flush` writes: leaves, and roots of complete subtrees.
        self._rows: list[tuple[object, ...]] = []
        self._nodes: list[tuple[int, int, int, bytes]] = []

    def begin(self, at: str, actor: str) -> None:
        """Take in the entries of the next command, by `actor` at the wall clock's `at`."""
        encoding.check_text("actor", actor)
        self.actor = actor
        # Time in a log never runs back, whatever the wall clock does; within one microsecond the clock counts.
        self.ts = max(at, self._last)
        seen = self._state.seen
        if seen is not None and self.ts <= seen <= times.later(at, seconds=limits.CLOCK_STEP_SECONDS):
            self.ts = _just_after(seen)
        micros = times.micros(self.ts)
        if not 0 <= micros < MICROS_END:
            raise Unavailable(f"the clock says {self.ts}, which no entry can bear", "set the clock of this machine")
        self._micros = f"{micros:014x}"
        self._next = self._clock + 1 if self.ts == self._last else 0
        self.entries = []

    def add(
        self,
        kind: str,
        *,
        subject: str | None = None,
        project: str | None = None,
        digest: bytes | None = None,
        parent: str | None = None,
        versioned: bool = False,
    ) -> EntryPosition:
        """Take an entry in; `versioned` gives it a `rev`: hybrid logical clock and origin, in one sortable text."""
        if len(self.entries) >= limits.LEDGER_BATCH_MAX:
            raise Invalid(f"more than {limits.LEDGER_BATCH_MAX} changes in one command", "split the request")
        rev = None
        if versioned:
            rev = f"{self._micros}-{self._next + len(self.entries):06x}-{self._incarnation}"
        placed = EntryPosition(self._state.id, self._size + len(self.entries), self.ts, rev)
        self.entries.append(_Entry(kind, subject, project, digest, parent, placed))
        return placed

    def list_unwritten_digests(self, subject: str) -> list[bytes]:
        """The digests of the entries about `subject` that are not in the table yet."""
        digests = [row[8] for row in self._rows if row[4] == subject]
        digests += [entry.digest for entry in self.entries if entry.subject == subject]
        return [digest for digest in digests if isinstance(digest, bytes)]

    def end(self) -> None:
        """Hash the entries of the command."""
        if not self.entries:
            return
        head = self._head
        for entry in self.entries:
            encoded = self._encode(entry, head)
            before, head = head, merkle.leaf_hash(encoded)
            completed = merkle.range_append(self._range, entry.placed.idx, head)
            if len(completed) > limits.NODE_LEVEL_MIN:
                self._nodes += [(self._state.id, *node) for node in completed[limits.NODE_LEVEL_MIN :]]
            self._rows.append(self._row(entry, before, head))
        self._head = head
        self._size += len(self.entries)
        self._last = self.ts
        self._clock = self._next + len(self.entries) - 1

    def flush(self, tx: Tx) -> LogState:
        """Write down all that was added, and where the log ends now; returns that."""
        if not self._rows:
            return self._state
        after = self._state = structs.replace(
            self._state,
            size=self._size,
            head=self._head,
            range=merkle.range_encode(self._range),
            ts=self._last,
            clock=self._clock,
        )
        write_entries(tx, after, self._rows, self._nodes)
        self._rows, self._nodes = [], []
        return after

    def _encode(self, entry: _Entry, prev: bytes) -> bytes:
        # Only these come from callers; the rest is ours, in canonical form already.
        for name, given in (("subject", entry.subject), ("project", entry.project)):
            if given is not None:
                encoding.check_text(name, given)
        digest = None if entry.digest is None else entry.digest.hex()
        place = entry.placed
        return encoding.encode(
            (
                self.actor, self._size, len(self.entries), digest, place.idx, entry.kind, entry.parent, prev.hex(),
                entry.project, place.rev, entry.subject, self.ts, encoding.VERSION,
            )
        )  # fmt: skip

    def _row(self, entry: _Entry, prev: bytes, hashed: bytes) -> tuple[object, ...]:
        place = entry.placed
        return (
            place.log, place.idx, encoding.VERSION, entry.kind, entry.subject, entry.project, place.rev, entry.parent,
            entry.digest, self.actor, self.ts, self._size, len(self.entries), prev, hashed,
        )  # fmt: skip


def leaf_bytes(tx: Tx, log: int, idx: int) -> bytes:
    """The hashed bytes of one leaf, encoded from its columns."""
    row = tx.execute(f"SELECT {LEAF_COLUMNS} FROM transactions WHERE log = ? AND idx = ?", (log, idx)).fetchone()
    if row is None:
        raise Invalid(f"the log has no entry {idx}", "ask for an index below its size")
    return encode_row(row)


def encode_row(row: tuple[object, ...]) -> bytes:
    """The hashed bytes of a row of LEAF_COLUMNS; hashes are stored as bytes and hashed as hex.

    Raises Corrupt for values that are not of their column's type.
    """
    actor, batch, batch_n, digest, idx, kind, parent, prev, *rest = row
    if not isinstance(prev, bytes) or not isinstance(digest, bytes | None):
        raise Corrupt(f"entry {idx} has a hash that is not bytes", _RESTORE)
    hexed = None if digest is None else digest.hex()
    try:
        return encoding.encode((actor, batch, batch_n, hexed, idx, kind, parent, prev.hex(), *rest))  # type: ignore[arg-type]
    except TypeError:
        raise Corrupt(
            f"entry {idx} has a field that is not text", "restore a backup with `cortex restore FROM`"
        ) from None


_RESTORE = "restore a backup with `cortex restore FROM`"


def open_log(tx: Tx, log_id: int) -> StoredLog:
    """Return the tree and the checkpoints of one of the file's transaction logs."""
    return StoredLog(tx, LAYOUT, f"log = {log_id:d}")


def _state(row: tuple[Any, ...]) -> LogState:
    number, origin, vkey, active_, *rest = row
    return LogState(number, origin, vkey, bool(active_), *rest)


_STATE = (
    "SELECT id, origin, vkey, active, size, head, range, ts, clock, checkpoints, sealed_size, sealed_at,"
    " (SELECT seen FROM member) AS seen FROM ledger_log"
)

_INSERT = (
    "INSERT INTO transactions (log, idx, v, kind, subject, project, rev, parent, digest, actor, ts, batch, batch_n,"
    " prev, hash) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
)
