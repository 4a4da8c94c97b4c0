"""Replication of vote reasons. The vote ledger holds only their digests, so nodes fetch the texts from each other."""

import re
import threading
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx, query_integer
from cortex.memory.facts import change_versions
from cortex.sync.exchange.messages import REASONS_MAX, WireReason
from cortex.trust.votes import events

# Limits on retries of unanswered requests for reasons, in total and per message.
RETRIED_MAX = 10_000
RETRIED_AT_ONCE = 50

_SALT = re.compile("([0-9a-f]{2}){16,64}")
_MISSING = (
    "SELECT id, event_id, fact, digest FROM (SELECT id, event_id, coalesce(fact_id, event ->> '$.fact') AS fact,"
    " iif(kind = 'resolve', unhex(event ->> '$.reason_digest'), reason_digest) AS digest FROM vote_ledger) AS l"
    " WHERE digest IS NOT NULL AND NOT EXISTS (SELECT 1 FROM vote_reason AS r WHERE r.event_id = l.event_id)"
    " AND NOT EXISTS (SELECT 1 FROM fact AS f WHERE f.id = l.fact AND f.erased_at IS NOT NULL)"
)


class MissingReasons:
    """The queue of reasons to request from one peer. A reason that no node has does not block the queue."""

    def __init__(self) -> None:
        self._scanned = 0
        self._asked: deque[str] = deque(maxlen=RETRIED_MAX)
        self._lock = threading.Lock()

    def take_next_ids(self, tx: Tx) -> list[str]:
        with self._lock:
            ids: list[str] = []
            while self._asked and len(ids) < RETRIED_AT_ONCE:
                if _find_missing(tx, event_id := self._asked.popleft()):
                    ids.append(event_id)
            room = REASONS_MAX - len(ids)
            rows: list[Any] = tx.execute(f"{_MISSING} AND id > ? ORDER BY id LIMIT ?", (self._scanned, room)).fetchall()
            last = query_integer(tx, "SELECT coalesce(max(id), 0) FROM vote_ledger")
            self._scanned = rows[-1][0] if len(rows) == room else last
            ids += [row[1] for row in rows]
            self._asked.extend(ids)
            return ids


def _find_missing(tx: Tx, event_id: str) -> Any:
    return tx.execute(f"{_MISSING} AND event_id = ?", (event_id,)).fetchone()


def read_reasons(tx: Tx, event_ids: Iterable[str]) -> dict[str, WireReason]:
    query = "SELECT reason, lower(hex(salt)) FROM vote_reason WHERE event_id = ?"
    return {event_id: WireReason._make(row) for event_id in event_ids for row in tx.execute(query, (event_id,))}


def take_reasons(tx: Tx, reasons: Mapping[str, WireReason]) -> int:
    """Store the missing reasons that match their digests in the vote ledger, and return how many were stored."""
    taken = 0
    for event_id, (reason, salt) in reasons.items():
        missing = _find_missing(tx, event_id)
        if missing is None or not _SALT.fullmatch(salt) or len(reason.encode()) > limits.REASON_BYTES_MAX:
            continue
        *_, fact_id, digest = missing
        if events.compute_reason_digest(bytes.fromhex(salt), reason) == digest:
            tx.execute("INSERT INTO vote_reason VALUES (?, ?, ?, ?)", (event_id, fact_id, bytes.fromhex(salt), reason))
            # Invalidate cached search results, since they quote objections.
            rows: Any = tx.execute("SELECT id FROM revision WHERE fact_id = ? LIMIT 1", (fact_id,))
            change_versions.mark_changed_by(tx, [row_id for (row_id,) in rows])
            taken += 1
    return taken
