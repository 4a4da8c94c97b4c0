"""Reading of the entries that a peer lacks, with their texts."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from cortex.db.connect import Tx, query_value
from cortex.ledger import attribution, chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts import lookup
from cortex.sync.exchange.messages import SEND_BYTES, SEND_ENTRIES, LogRange, WireKey, WireLeaf, WireText

# The approximate size of a range's origin, key, hashes and note.
_RANGE_BYTES = 700
_ENTRIES = (
    "SELECT t.idx, t.prev, t.hash, iif(t.rev IS NOT NULL AND r.id IS NULL,"
    " (SELECT erased_at FROM fact WHERE id = t.subject), NULL), t.kind, t.subject, t.project, t.rev, t.parent,"
    f" nullif(lower(hex(t.digest)), ''), t.actor, t.ts, t.batch, t.batch_n, t.v, {lookup.FIELD_COLUMNS}, "
    "lower(hex(r.salt))"
    " FROM transactions AS t LEFT JOIN revision AS r ON r.log = t.log AND r.idx = t.idx"
    " WHERE t.log = ? AND t.idx >= ? AND t.idx < ? ORDER BY t.idx"
)


@dataclass
class _Room:
    """The remaining capacity of a message. The first batch is always included."""

    entries: int
    size: int
    empty: bool = True

    def is_exceeded(self) -> bool:
        return not self.empty and min(self.entries, self.size) < 0


def needs_seal(tx: Tx) -> bool:
    state = chain.find_active_log(tx)
    return state is not None and state.sealed_size < state.size


def seal_own_log(tx: Tx, key: NodeKey, *, at: str, actor: str) -> None:
    if needs_seal(tx):
        checkpoint_signing.seal(tx, checkpoint_signing.ensure_log(tx, key, at=at, actor=actor), key)


def read_ranges(
    tx: Tx, starts: Mapping[str, int], *, entries_max: int = SEND_ENTRIES, bytes_max: int = SEND_BYTES
) -> list[LogRange]:
    """Read complete batches of each origin, up to the limits. The active log is read only to its last checkpoint."""
    room = _Room(entries_max, bytes_max)
    ranges = []
    for origin, start in starts.items():
        state = chain.find_log(tx, origin)
        if state is not None and (rows := _read_batches(tx, state, start, room)):
            ranges.append(_make_range(tx, state, rows))
        if room.is_exceeded():
            break
    return ranges


def _read_batches(tx: Tx, state: chain.LogState, start: int, room: _Room) -> list[Any]:
    rows: list[Any] = []
    complete = 0
    room.size -= _RANGE_BYTES
    cursor: Any = tx.execute(_ENTRIES, (state.id, start, state.sealed_size if state.active else state.size))
    for idx, prev, hashed, erased_at, *columns in cursor:
        room.entries -= 1
        room.size -= len(msgspec.json.encode((str(idx), erased_at, columns)))
        if room.is_exceeded():
            break
        leaf = WireLeaf(*columns[: len(WireLeaf._fields)])
        text = WireText(*columns[len(WireLeaf._fields) :])
        rows.append((idx, prev, hashed, leaf, text, erased_at))
        if idx + 1 == leaf.batch + leaf.batch_n:
            complete = len(rows)
            room.empty = False
    return rows[:complete]


def _make_range(tx: Tx, state: chain.LogState, rows: list[Any]) -> LogRange:
    indexes, links, hashes, leaves, texts, erased = zip(*rows, strict=True)
    note: Any = query_value(
        tx,
        "SELECT note FROM ledger_checkpoint WHERE log = ? AND tree_size <= ? ORDER BY seq DESC LIMIT 1",
        (state.id, indexes[-1] + 1),
    )
    spans = attribution.list_spans(tx, state.origin, indexes[0], indexes[-1])
    return LogRange(
        origin=state.origin,
        vkey=state.vkey,
        start=indexes[0],
        before=links[0].hex(),
        head=hashes[-1].hex(),
        note=note,
        leaves=list(leaves),
        texts={place: text for place, text in enumerate(texts) if text.salt},
        gone={place: at for place, at in enumerate(erased) if at is not None},
        keys=[WireKey(span.first, span.last, *span.key) for span in spans],
    )
