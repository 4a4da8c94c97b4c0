"""The vote ledger in the database: its state, its leaves, and appending. The tree code is in `ledger.merkle`."""

import secrets
from dataclasses import dataclass
from json.encoder import encode_basestring
from typing import Any

from cortex.base import limits, times
from cortex.db.connect import Bindings, Tx
from cortex.errors import ClockAhead, Corrupt, Invalid, NotFound
from cortex.ledger import encoding, merkle
from cortex.ledger.stored_log import LogLayout, StoredLog
from cortex.trust.votes import events, policy
from cortex.trust.votes.events import Ballot, Signed

LOG = "votes"
LAYOUT = LogLayout(
    name=LOG,
    title="vote ledger",
    command="vote-ledger",
    leaf_table="vote_ledger",
    position_column="id",
    first_position=1,
    node_table="vote_tree",
    checkpoint_table="vote_checkpoints",
    checkpoint_number_column="id",
)

# The columns that a leaf is encoded from, followed by the stored hash.
LEAF_COLUMNS = (
    "id, kind, fact_id, agent_id, vote, weight_e6, event_id, key, author, fact_digest, reason_digest, at, event,"
    " timestamp, signature, v, prev_hash, hash"
)

EDITED = "run `cortex vote-ledger verify` to see what was changed, then restore a backup with `cortex restore FROM`"

_text = encode_basestring


@dataclass(slots=True)
class Log:
    """The log's state row. `append` advances it, and `store` writes it back."""

    origin: str
    vkey: str
    admin: bytes
    policy: str
    size: int
    head: bytes
    range: bytes
    ts: str
    votes: int

    @property
    def root(self) -> bytes:
        return merkle.compute_range_root(merkle.decode_range(self.range, self.size), self.size)


@dataclass(frozen=True, slots=True)
class Appended:
    """A leaf that was appended."""

    idx: int
    ts: str
    hash: bytes
    data: bytes
    weight_e6: int | None


def generate_origin(node: str | None = None) -> str:
    return f"{get_origin_prefix(node or secrets.token_hex(8))}{secrets.token_hex(8)}"


def get_origin_prefix(node: str) -> str:
    return f"cortex/{LOG}/{node}/"


def read_state(tx: Tx) -> Log | None:
    """Return the log's state row without validating it, or None if there is no log."""
    row: Any = tx.execute(_STATE).fetchone()
    return None if row is None else Log(*row)


def get_log(tx: Tx) -> Log | None:
    """Return the log's validated state, or None if there is no log. Raises Corrupt if the row is invalid."""
    log = read_state(tx)
    if log is not None:
        policy.decode(log.policy)
        has_valid_time = times.is_stored(log.ts) if log.size else log.ts == ""
        if not has_valid_time or not 0 <= log.votes <= log.size <= limits.SEQ_MAX:
            raise Corrupt("the state row of the vote ledger is invalid", EDITED)
    return log


def is_clock_jump(log: Log, at: str) -> bool:
    return times.to_micros(at) - times.to_micros(log.ts) > limits.CLOCK_JUMP_DAYS * times.DAY_MICROS


def make_clock_jump_error(log: Log, at: str, hint: str) -> ClockAhead:
    message = f"the system time {at} is more than {limits.CLOCK_JUMP_DAYS} days after the last event ({log.ts})"
    return ClockAhead(message, f"if the clock is right, {hint}")


def require_log(tx: Tx) -> Log:
    log = get_log(tx)
    if log is None:
        raise NotFound("this database has no vote ledger yet", "create it with `cortex vote-ledger init`")
    return log


def create_log(tx: Tx, origin: str, vkey: str, admin: bytes, policy: str) -> Log:
    """Create an empty log. Its genesis must be appended in the same transaction."""
    first = bytes.fromhex(encoding.hash_origin(origin))
    tx.execute("INSERT INTO vote_log VALUES (1, ?, ?, ?, ?, 0, ?, x'', '', 0)", (origin, vkey, admin, policy, first))
    return require_log(tx)


def store(tx: Tx, log: Log) -> None:
    """Write the state row. Call this once, after all the leaves of a command."""
    tx.execute(
        "UPDATE vote_log SET vkey = ?, admin = ?, policy = ?, size = ?, head = ?, range = ?, ts = ?, votes = ?",
        (log.vkey, log.admin, log.policy, log.size, log.head, log.range, log.ts, log.votes),
    )


def append(tx: Tx, log: Log, signed: Signed, ts: str, weight_e6: int | None) -> Appended:
    event = signed.event
    encoded = events.encode(event)
    signature = b"".join(signed.sigs)
    data = encode_leaf(encoded, log.size, signed.kind, log.head, signature, ts, weight_e6)
    if len(data) > limits.BUNDLE_LINE_BYTES_MAX:
        raise Invalid(f"the event is too large: {len(data)} bytes", f"the limit is {limits.BUNDLE_LINE_BYTES_MAX}")
    hashed = merkle.hash_leaf(data)
    log.size += 1
    if isinstance(event, Ballot):
        row: Bindings = (
            log.size, "vote", event.fact, event.agent, event.vote, (weight_e6 and weight_e6 / 1e6) or 0.0, weight_e6,
            event.id, bytes.fromhex(event.key), event.author, bytes.fromhex(event.fact_digest),
            event.reason_digest and bytes.fromhex(event.reason_digest), event.at, None, ts, signature, events.VERSION,
            log.head, hashed,
        )  # fmt: skip
    else:
        row = (
            log.size, signed.kind, None, None, None, None, None, event.id, None, None, None, None, None,
            encoded.decode(), ts, signature, events.VERSION, log.head, hashed,
        )  # fmt: skip
    tx.execute(_INSERT, row)
    range_ = merkle.decode_range(log.range, log.size - 1)
    for level, index, node in merkle.append_to_range(range_, log.size - 1, hashed)[limits.NODE_LEVEL_MIN :]:
        tx.execute("INSERT INTO vote_tree (level, idx, hash) VALUES (?, ?, ?)", (level, index, node))
    log.range = b"".join(range_)
    log.head = hashed
    log.ts = ts
    if isinstance(event, Ballot):
        log.votes += 1
        if log.votes % limits.VOTE_BATCH_LEAVES == 0:
            _store_batch_root(tx, log)
    return Appended(log.size - 1, ts, hashed, data, weight_e6)


def _store_batch_root(tx: Tx, log: Log) -> None:
    rows: list[Any] = tx.execute(
        "SELECT id, hash FROM vote_ledger WHERE kind = 'vote' ORDER BY id DESC LIMIT ?", (limits.VOTE_BATCH_LEAVES,)
    ).fetchall()
    root = merkle.compute_root(row[1] for row in reversed(rows))
    tx.execute(
        "INSERT INTO vote_merkle_roots (id, root_hash, vote_start_id, vote_end_id, vote_count, created_at)"
        " VALUES (?, ?, ?, ?, ?, ?)",
        (log.votes // limits.VOTE_BATCH_LEAVES, root, rows[-1][0], rows[0][0], len(rows), log.ts),
    )


def encode_leaf(
    event: bytes, idx: int, kind: str, prev: bytes, signature: bytes, ts: str, weight_e6: int | None, v: int = 1
) -> bytes:
    hexed = signature.hex()
    size = 2 * events.SIGNATURE_BYTES
    sigs = '","'.join([hexed[at : at + size] for at in range(0, len(hexed), size)])
    weight = "null" if weight_e6 is None else weight_e6
    return b'{"event":%b,"idx":%d,"kind":%b,"prev":"%b","sigs":["%b"],"ts":%b,"v":%d,"weight_e6":%b}' % (
        event, idx, _text(kind).encode(), prev.hex().encode(), sigs.encode(), _text(ts).encode(), v,
        str(weight).encode(),
    )  # fmt: skip


def encode_row_event(row: tuple[Any, ...], origin: str) -> bytes:
    number, kind, fact, agent, vote, weight, event_id, key, author, digest, reason, at, event, *_ = row
    try:
        if kind == "vote" and event is None:
            reason_json = "null" if reason is None else f'"{reason.hex()}"'
            event = (
                f'{{"agent":{_text(agent)},"at":{_text(at)},"author":{_text(author)},"fact":{_text(fact)}'
                f',"fact_digest":"{digest.hex()}","id":{_text(event_id)},"key":"{key.hex()}","log":{_text(origin)}'
                f',"reason_digest":{reason_json},"v":1,"vote":{vote}}}'
            )
        elif any(part is not None for part in (fact, agent, vote, weight, key, author, digest, reason, at)):
            raise Corrupt(f"leaf {number - 1} is of kind {kind}, but has values in the columns of a vote", _RESTORE)
        return bytes(event.encode())
    except TypeError, AttributeError:
        raise _make_type_error(number) from None


def encode_row(row: tuple[Any, ...], origin: str) -> bytes:
    """Encode a row of LEAF_COLUMNS into the bytes that are hashed, ignoring any further columns.

    Any edited column changes the bytes. Raises Corrupt if a value has the wrong type for its column.
    """
    number, kind, weight, ts, signature, v, prev = row[0], row[1], row[5], *row[13:17]
    event = encode_row_event(row, origin)
    try:
        return encode_leaf(event, number - 1, kind, prev, signature, ts, weight, v)
    except TypeError, AttributeError:
        raise _make_type_error(number) from None


def _make_type_error(number: int) -> Corrupt:
    return Corrupt(f"leaf {number - 1} has a column of the wrong type", _RESTORE)


_RESTORE = "restore a backup with `cortex restore FROM`"


def read_leaf_bytes(tx: Tx, origin: str, idx: int) -> bytes:
    row: Any = tx.execute(f"SELECT {LEAF_COLUMNS} FROM vote_ledger WHERE id = ?", (idx + 1,)).fetchone()
    if row is None:
        raise Invalid(f"the vote ledger has no leaf {idx}", "pass an index below the size of the log")
    return encode_row(row, origin)


def open_log(tx: Tx) -> StoredLog:
    return StoredLog(tx, LAYOUT)


_STATE = "SELECT origin, vkey, admin, policy, size, head, range, ts, votes FROM vote_log"

_INSERT = (
    "INSERT INTO vote_ledger (id, kind, fact_id, agent_id, vote, vote_weight, weight_e6, event_id, key, author,"
    " fact_digest, reason_digest, at, event, timestamp, signature, v, prev_hash, hash)"
    " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
)
