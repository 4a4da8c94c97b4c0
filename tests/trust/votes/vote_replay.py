"""Replay a whole vote ledger into a new database, and serialize its tables for comparison."""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.trust.votes import apply, events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import Signed
from cortex.trust.votes.verification import replay_copy
from cortex.trust.votes.verification.replay import _DERIVED_TABLES, _format_order_by

_TABLES = {"vote_log": 1, "vote_ledger": 1, "vote_tree": 2, "vote_merkle_roots": 1, **_DERIVED_TABLES}
# Omit the signature and the timestamp, which a node adds afterwards.
_APPLIED_COLUMNS = {"vote_merkle_roots": "id, root_hash, vote_start_id, vote_end_id, vote_count, created_at"}


def replay(leaves: Iterable[tuple[Signed, str]]) -> Tx:
    """Apply (event, time) pairs to a new in-memory database, and return it."""
    tx = replay_copy.open_blank(":memory:")
    following = iter(leaves)
    genesis, at = next(following)
    apply.start(tx, genesis, at)
    log = logs.require_log(tx)
    for signed, at in following:
        apply.apply(tx, log, signed, at)
    logs.store(tx, log)
    tx.execute("COMMIT")
    return tx


def read_events(tx: Tx, origin: str) -> Iterator[tuple[Signed, str]]:
    size = events.SIGNATURE_BYTES
    for row in tx.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger ORDER BY id"):
        signature: Any = row[14]
        sigs = tuple(signature[at : at + size] for at in range(0, len(signature), size))
        yield Signed(events.decode(str(row[1]), logs.encode_row_event(row, origin)), sigs), str(row[13])


def dump(tx: Tx) -> bytes:
    """Serialize the consensus tables in key order. The same log produces the same bytes on every machine."""
    lines = [
        msgspec.json.encode([table, *row])
        for table, key in _TABLES.items()
        for row in tx.execute(
            f"SELECT {_APPLIED_COLUMNS.get(table, '*')} FROM {table} ORDER BY {_format_order_by(key)}"
        )
    ]
    return b"\n".join(lines)
