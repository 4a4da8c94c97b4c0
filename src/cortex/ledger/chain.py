"""The append-only log in the database: start it, append to it, and read leaves and nodes for proofs.

An append costs O(log n). It reads the log's state row inside the caller's transaction, so concurrent processes cannot
fork the chain. The entries of one command form a batch: `batch` is the index of the first leaf and `batch_n` is the
number of leaves. Commands in the same transaction share the state, which is read once and written after the last
command.
"""

import secrets
from typing import Any

from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.db.connect import Tx, insert_rows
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

# The columns of a leaf, in the order in which they are encoded.
LEAF_COLUMNS = "actor, batch, batch_n, digest, idx, kind, parent, prev, project, rev, subject, ts, v"


class LogState(Struct, frozen=True):
    """The state row of a log, with the values that appends and checkpoints need.

    `seen` is the time of the newest entry received from other nodes, or None if the database never received any.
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
        return merkle.compute_range_root(merkle.decode_range(self.range, self.size), self.size)

    @property
    def incarnation(self) -> str:
        """The origin's random suffix. It distinguishes this origin from the node's other origins."""
        return self.origin.rpartition("/")[2]


class EntryPosition(Struct, frozen=True):
    """An entry's position in the log. It is known before the entry can be encoded, which needs the batch size."""

    log: int
    idx: int
    ts: str
    rev: str | None


class PendingEntry(Struct, frozen=True):
    """An entry that is not stored yet."""

    kind: str
    subject: str | None
    project: str | None
    digest: bytes | None
    parent: str | None
    placed: EntryPosition


def generate_origin(node: str | None = None) -> str:
    return f"cortex/{LOG}/{node or secrets.token_hex(8)}/{secrets.token_hex(8)}"


def parse_node_name(origin: str) -> str:
    return origin.split("/")[2]


def list_logs(tx: Tx) -> list[LogState]:
    """Return the state of every transactions log in the order of arrival, with the active log last."""
    return [_decode_state(row) for row in tx.execute(f"{_STATE} ORDER BY active AND seen IS NOT NULL, id")]


def find_active_log(tx: Tx) -> LogState | None:
    row = tx.execute(f"{_STATE} WHERE active = 1 AND log = '{LOG}'").fetchone()
    return None if row is None else _decode_state(row)


def find_log(tx: Tx, origin: str) -> LogState | None:
    row = tx.execute(f"{_STATE} WHERE origin = ?", (origin,)).fetchone()
    return None if row is None else _decode_state(row)


def create_log(tx: Tx, origin: str, vkey: str, *, at: str, active: bool) -> LogState:
    tx.execute(
        "INSERT INTO ledger_log (log, origin, vkey, active, size, head, range, ts, clock, checkpoints, "
        "sealed_size) VALUES (?, ?, ?, ?, 0, ?, x'', ?, 0, 0, 0)",
        (LOG, origin, vkey, active, bytes.fromhex(encoding.hash_origin(origin)), at),
    )
    created = find_log(tx, origin)
    assert created is not None
    return structs.replace(created, seen=None)  # `seen` would shift the time of the first entry.


def start_log(tx: Tx, origin: str, vkey: str, *, at: str, actor: str) -> LogState:
    """Start a log and make it active. Its first leaf records the origin, size and root of the previous log, if any."""
    previous = find_active_log(tx)
    parent = None
    if previous is not None:
        parent = f"{previous.origin} {previous.size} {previous.root.hex()}"
        tx.execute("UPDATE ledger_log SET active = 0 WHERE id = ?", (previous.id,))
        # The time must be strictly later, because entries of two logs with equal times sort by their random origins.
        at = max(at, _add_microsecond(previous.ts) if times.is_stored(previous.ts) else previous.ts)
    log = LogAppender(create_log(tx, origin, vkey, at=at, active=True))
    log.begin(at, actor)
    log.add("origin", subject=vkey, parent=parent)
    log.end()
    log.flush(tx)
    started = find_active_log(tx)
    assert started is not None
    return started


def write_entries(
    tx: Tx, after: LogState, rows: list[tuple[object, ...]], nodes: list[tuple[int, int, int, bytes]]
) -> None:
    """Insert leaves and the roots of complete subtrees, and store `after` as the log's new state."""
    insert_rows(tx, _INSERT, rows)
    tx.executemany("INSERT INTO ledger_node (log, level, idx, hash) VALUES (?, ?, ?, ?)", nodes)
    tx.execute(
        "UPDATE ledger_log SET size = ?, head = ?, range = ?, ts = ?, clock = ? WHERE id = ?",
        (after.size, after.head, after.range, after.ts, after.clock, after.id),
    )


def _add_microsecond(ts: str) -> str:
    return times.add_seconds(ts, seconds=1e-6)


# The error hint for a state row that was edited outside Cortex.
EDITED = (
    "the database was edited outside Cortex: run `cortex ledger verify` and `cortex vote-ledger verify` to see "
    "where, then restore a backup with `cortex restore FROM`"
)

# The 14 hex digits of a `rev` can hold times up to the year 4253.
MICROS_END = 1 << 56


class LogAppender:
    """An appender for one transaction. Each command calls `begin`, `add` and `end`, and `flush` writes the rows."""

    def __init__(self, state: LogState) -> None:
        """Start from `state`, which must have been read in this transaction. Raises Corrupt if it is invalid."""
        if not times.is_stored(state.ts) or not 0 <= state.clock <= limits.SEQ_MAX:
            raise Corrupt(
                f"the ledger's state row has an invalid time or counter: {state.ts[:40]!r}, {state.clock}", EDITED
            )
        self.opened = self._state = state
        self._incarnation = state.incarnation
        self._range = merkle.decode_range(state.range, state.size)
        self._size = state.size
        self._head = state.head
        # The time and counter of the last entry. The counter in a `rev` orders entries within one microsecond.
        self._last = state.ts
        self._clock = state.clock
        self._next = 0
        self.actor = ""
        self.ts = state.ts
        self._micros = ""
        self.entries: list[PendingEntry] = []
        self._split_off: list[PendingEntry] = []
        # The leaves and the roots of complete subtrees that `flush` will write.
        # The subjects of all entries that were added, so that most lookups need not scan them.
        self._subjects: set[str | None] = set()
        self._rows: list[tuple[object, ...]] = []
        self._nodes: list[tuple[int, int, int, bytes]] = []

    def begin(self, at: str, actor: str) -> None:
        encoding.check_text("actor", actor)
        self.actor = actor
        # Log time never goes backwards, even if the wall clock does. A counter orders entries with equal times.
        self.ts = max(at, self._last)
        seen = self._state.seen
        if seen is not None and self.ts <= seen <= times.add_seconds(at, seconds=limits.CLOCK_STEP_SECONDS):
            self.ts = _add_microsecond(seen)
        micros = times.to_micros(self.ts)
        if not 0 <= micros < MICROS_END:
            raise Unavailable(f"the system time is out of range: {self.ts}", "set the clock of this machine")
        self._micros = f"{micros:014x}"
        self._next = self._clock + 1 if self.ts == self._last else 0
        self.entries = []
        self._split_off = []

    def split_batch(self, actor: str | None = None) -> None:
        """Continue the command in a new batch. A peer may receive the batches apart, and a hub judges each alone."""
        earlier = self._split_off
        earlier += self.entries
        self.end()
        self.begin(self.ts, actor or self.actor)
        self._split_off = earlier

    def list_command_entries(self) -> list[PendingEntry]:
        return self._split_off + self.entries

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
        """Add an entry to the batch. If `versioned`, it gets a sortable `rev` (hybrid logical clock and origin)."""
        if len(self.entries) >= limits.LEDGER_BATCH_MAX:
            raise Invalid(f"more than {limits.LEDGER_BATCH_MAX} changes in one command", "split the request")
        rev = None
        if versioned:
            rev = f"{self._micros}-{self._next + len(self.entries):06x}-{self._incarnation}"
        placed = EntryPosition(self._state.id, self._size + len(self.entries), self.ts, rev)
        self.entries.append(PendingEntry(kind, subject, project, digest, parent, placed))
        self._subjects.add(subject)
        return placed

    def list_unwritten_digests(self, subject: str) -> list[bytes]:
        if subject not in self._subjects:
            return []
        digests = [row[8] for row in self._rows if row[4] == subject]
        digests += [entry.digest for entry in self.entries if entry.subject == subject]
        return [digest for digest in digests if isinstance(digest, bytes)]

    def end(self) -> None:
        if not self.entries:
            return
        head = self._head
        for entry in self.entries:
            encoded = self._encode(entry, head)
            before = head
            head = merkle.hash_leaf(encoded)
            completed = merkle.append_to_range(self._range, entry.placed.idx, head)
            if len(completed) > limits.NODE_LEVEL_MIN:
                self._nodes += [(self._state.id, *node) for node in completed[limits.NODE_LEVEL_MIN :]]
            self._rows.append(self._build_row(entry, before, head))
        self._head = head
        self._size += len(self.entries)
        self._last = self.ts
        self._clock = self._next + len(self.entries) - 1

    def flush(self, tx: Tx) -> LogState:
        if not self._rows:
            return self._state
        after = self._state = structs.replace(
            self._state,
            size=self._size,
            head=self._head,
            range=merkle.encode_range(self._range),
            ts=self._last,
            clock=self._clock,
        )
        write_entries(tx, after, self._rows, self._nodes)
        self._rows = []
        self._nodes = []
        return after

    def _encode(self, entry: PendingEntry, prev: bytes) -> bytes:
        # Only these two fields come from callers. The others are already in canonical form.
        for name, text in (("subject", entry.subject), ("project", entry.project)):
            if text is not None:
                encoding.check_text(name, text)
        digest = None if entry.digest is None else entry.digest.hex()
        place = entry.placed
        return encoding.encode(
            (
                self.actor, self._size, len(self.entries), digest, place.idx, entry.kind, entry.parent, prev.hex(),
                entry.project, place.rev, entry.subject, self.ts, encoding.VERSION,
            )
        )  # fmt: skip

    def _build_row(self, entry: PendingEntry, prev: bytes, hashed: bytes) -> tuple[object, ...]:
        place = entry.placed
        return (
            place.log, place.idx, encoding.VERSION, entry.kind, entry.subject, entry.project, place.rev, entry.parent,
            entry.digest, self.actor, self.ts, self._size, len(self.entries), prev, hashed,
        )  # fmt: skip


def read_leaf_bytes(tx: Tx, log: int, idx: int) -> bytes:
    row = tx.execute(f"SELECT {LEAF_COLUMNS} FROM transactions WHERE log = ? AND idx = ?", (log, idx)).fetchone()
    if row is None:
        raise Invalid(f"the log has no entry {idx}", "pass an index below the size of the log")
    return encode_row(row)


def encode_row(row: tuple[object, ...]) -> bytes:
    """Encode a row of LEAF_COLUMNS into the bytes that are hashed. Hashes are stored as bytes but encoded as hex.

    Raises Corrupt if a value has the wrong type for its column.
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
    return StoredLog(tx, LAYOUT, f"log = {log_id:d}")


def _decode_state(row: tuple[Any, ...]) -> LogState:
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
