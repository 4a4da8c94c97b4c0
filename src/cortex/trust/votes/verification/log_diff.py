"""Finds the validly signed non-vote events that another database's copy of the vote ledger has and this one lacks."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import BadSignature, Corrupt, Invalid
from cortex.trust.votes import events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import SIGNATURE_BYTES, Event, Signed
from cortex.trust.votes.verification import key_validity
from cortex.trust.votes.verification.key_validity import KeyHistory


@dataclass(slots=True)
class LogDiff:
    """The outcome of reading the other log: the number of invalidly signed events, and whether the limit was hit."""

    unsigned: int = 0
    cut: bool = False


def count_common_leaves(tx: Tx, other: str) -> int:
    """Return the length of the common prefix of the log in `tx` and the log in the attached database `other`.

    Each hash covers all earlier leaves, so a binary search for the last equal hash is enough.
    """
    sizes = [query_integer(tx, f"SELECT coalesce(max(id), 0) FROM {name}.vote_ledger") for name in ("main", other)]
    low = 0
    high = min(sizes)
    while low < high:
        middle = (low + high + 1) // 2
        hashes = [
            query_value(tx, f"SELECT hash FROM {name}.vote_ledger WHERE id = ?", (middle,)) for name in ("main", other)
        ]
        low, high = (middle, high) if hashes[0] == hashes[1] else (low, middle - 1)
    return low


def iter_extra_events(tx: Tx, other: str, origin: str, diff: LogDiff) -> Iterator[tuple[int, Event]]:
    """Yield up to RESTORE_EVENTS_MAX events of `other` beyond the common prefix, with their indexes.

    Damage to the other database may be the reason for the restore. An event therefore counts only if it has valid
    signatures by keys that may sign it at that point.
    """
    size = count_common_leaves(tx, other)
    keys = key_validity.load_keys_at(tx, None, origin, size)
    rows: Any = tx.execute(
        f"SELECT {logs.LEAF_COLUMNS} FROM {other}.vote_ledger NOT INDEXED WHERE id > ? AND kind <> 'vote' ORDER BY id",
        (size,),
    )
    for number, row in enumerate(rows):
        if number == limits.RESTORE_EVENTS_MAX:
            diff.cut = True
            return
        event = _verify_event(row, origin, keys)
        if event is None:
            diff.unsigned += 1
            continue
        key_validity.apply_event(keys, event)
        yield row[0] - 1, event


def _verify_event(row: tuple[Any, ...], origin: str, keys: KeyHistory) -> Event | None:
    kind = row[1]
    signature = row[14]
    try:
        encoded = logs.encode_row_event(row, origin)
        event = events.decode(kind, encoded)
        sigs = tuple(signature[at : at + SIGNATURE_BYTES] for at in range(0, len(signature), SIGNATURE_BYTES))
        events.verify(Signed(event, sigs), encoded)
    except Corrupt, Invalid, BadSignature:
        return None
    return event if event.log == origin and key_validity.find_key_fault(keys, event) is None else None
