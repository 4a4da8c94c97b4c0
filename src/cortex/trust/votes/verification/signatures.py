"""The signature pass over the vote ledger. It checks every signature, and that each key was valid when used.

It uses one thread, because several threads were measured to be no faster.
"""

from array import array
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import batched, pairwise
from typing import Any

from cortex.base import limits
from cortex.base.progress import Progress
from cortex.db.connect import Tx
from cortex.errors import BadSignature, Corrupt, Invalid
from cortex.ledger.findings import Findings
from cortex.trust.votes import events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import SIGNATURE_BYTES, Signed
from cortex.trust.votes.verification import key_validity
from cortex.trust.votes.verification.key_validity import KeyHistory

EVENT_IDS_SORTED = 1 << 17

_Row = tuple[Any, ...]


@dataclass(slots=True)
class SignaturesChecked:
    """The number of signatures checked. `void` has the indexes of invalid leaves, which must have no effect."""

    count: int = 0
    void: set[int] = field(default_factory=set)


@dataclass(slots=True)
class _Pass:
    origin: str
    keys: KeyHistory
    findings: Findings
    done: SignaturesChecked

    def add(self, code: str, what: str, idx: int) -> None:
        self.done.void.add(idx)
        self.findings.add(code, what, origin=self.origin, entry=idx)


def check(
    tx: Tx, origin: str, findings: Findings, *, start: int, keys: KeyHistory, progress: Progress
) -> SignaturesChecked:
    """Check the leaves from index `start` on. `keys` is the state of the keys just before that index."""
    state = _Pass(origin, keys, findings, SignaturesChecked())
    ids = array("q")
    numbers = array("q")
    total = logs.require_log(tx).size - start
    for rows in _iter_chunks(tx, start):
        for row in rows:
            _check_row(state, row)
            # Keep hashes of the ids, because the ids themselves would take ten times as much memory.
            ids.append(hash(row[6]))
            numbers.append(row[0])
            if start and _appears_before(tx, row[6], start):
                state.add("EVENT_TWICE", f"the id {row[6]} also appears before entry {start}", row[0] - 1)
        progress(len(ids), total, "signatures")
    for number, event_id in _find_duplicate_ids(tx, ids, numbers):
        state.add("EVENT_TWICE", f"the id {event_id} also appears in an earlier entry", number - 1)
    return state.done


def _iter_chunks(tx: Tx, start: int) -> Iterator[tuple[_Row, ...]]:
    where = f"WHERE id > {start:d}" if start else ""
    rows: Any = tx.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger NOT INDEXED {where} ORDER BY id")
    yield from batched(rows, limits.TEXT_CHUNK_LEAVES)


def _check_row(state: _Pass, row: _Row) -> None:
    """Check one leaf. A malformed leaf is only marked void, since the integrity pass reports it."""
    number = row[0]
    kind = row[1]
    agent = row[3]
    key = row[7]
    event = row[12]
    signature = row[14]
    try:
        encoded = logs.encode_row_event(row, state.origin)
        if kind != "vote" or event is not None:
            _check_event(state, number - 1, kind, encoded, signature)
            return
    except Corrupt, Invalid:
        state.done.void.add(number - 1)
        return
    state.done.count += 1
    if not events.is_valid_signature(key, events.BALLOT_PREFIX + encoded, signature):
        state.add("AGENT_SIG", f"the ballot is not signed by the key {key.hex()[:16]}… of {agent}", number - 1)
    fault = state.keys.find_agent_key_fault(key, agent)
    if fault is not None:
        state.add("KEY_NOT_VALID", fault, number - 1)


def _check_event(at: _Pass, idx: int, kind: str, encoded: bytes, signature: bytes) -> None:
    event = events.decode(kind, encoded)
    if kind == "vote" or event.log != at.origin or (kind == "genesis") != (idx == 0):
        raise Invalid("the event is not valid at this index")
    sigs = tuple(signature[at : at + SIGNATURE_BYTES] for at in range(0, len(signature), SIGNATURE_BYTES))
    at.done.count += len(sigs)
    try:
        events.verify(Signed(event, sigs), encoded)
    except BadSignature as error:
        at.add("EVENT_SIG", error.message, idx)
        return
    why = key_validity.find_key_fault(at.keys, event)
    if why is None:
        key_validity.apply_event(at.keys, event)
    else:
        at.add("KEY_NOT_VALID", why, idx)


def _appears_before(tx: Tx, event_id: str, start: int) -> bool:
    row = tx.execute("SELECT 1 FROM vote_ledger WHERE event_id = ? AND id <= ?", (event_id, start)).fetchone()
    return row is not None


def _find_duplicate_ids(tx: Tx, ids: array[int], numbers: array[int]) -> Iterator[tuple[int, str]]:
    """Yield the rows whose id appears in an earlier row. Use no index, since a tampered one could hide rows."""
    # Sort in parts. A single sort would use more memory than any other step of the verification.
    parts = 1 + len(ids) // EVENT_IDS_SORTED
    for part in range(parts):
        order = sorted((at for at in range(len(ids)) if ids[at] % parts == part), key=ids.__getitem__)
        for first, second in pairwise(order):
            if ids[first] == ids[second] and _read_event_id(tx, numbers[first]) == _read_event_id(tx, numbers[second]):
                yield numbers[second], _read_event_id(tx, numbers[second])


def _read_event_id(tx: Tx, number: int) -> str:
    row: Any = tx.execute("SELECT event_id FROM vote_ledger WHERE id = ?", (number,)).fetchone()
    return str(row[0])
