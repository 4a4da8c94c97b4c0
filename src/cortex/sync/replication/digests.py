"""Digests of the merged facts. Nodes with the same entries compare them to detect merge errors."""

import hashlib
from collections.abc import Collection, Iterator
from itertools import islice
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.ledger import chain
from cortex.sync.exchange import heads
from cortex.sync.exchange.messages import BUCKETS, PROBED_FACTS_MAX, Probe, ProbeAnswer

_STATES = (
    "SELECT f.id, r.rev, r.number, coalesce(f.erased_at, r.retired_at), p.name FROM fact AS f"
    " CROSS JOIN project AS p ON p.id = f.project_id LEFT JOIN revision AS r ON r.fact_id = f.id"
    " AND r.number = (SELECT max(number) FROM revision WHERE fact_id = f.id) ORDER BY f.id"
)


def _read_states(tx: Tx) -> Iterator[tuple[int, str, bytes]]:
    """Yield each fact's bucket (the last byte of its id), its id, and its encoded state."""
    rows: Any = tx.execute(_STATES)
    return ((int(row[0][-2:], 16), row[0], msgspec.json.encode(row)) for row in rows)


def compute_digests(tx: Tx) -> list[str]:
    buckets = [hashlib.blake2b(digest_size=16) for _ in range(BUCKETS)]
    for bucket, _, state in _read_states(tx):
        buckets[bucket].update(state)
    return [bucket.hexdigest() for bucket in buckets]


def _digest_facts(tx: Tx, buckets: Collection[int]) -> dict[str, str]:
    chosen = islice((row for row in _read_states(tx) if row[0] in buckets), PROBED_FACTS_MAX)
    return {fact_id: hashlib.blake2b(state, digest_size=8).hexdigest() for _, fact_id, state in chosen}


def answer_probe(tx: Tx, probe: Probe) -> ProbeAnswer:
    state = None if probe.origin is None else chain.find_log(tx, probe.origin)
    return ProbeAnswer(
        have=heads.read_heads(tx),
        digests=compute_digests(tx) if probe.digests else [],
        facts=_digest_facts(tx, set(probe.buckets)) if probe.buckets else {},
        hashes=["" if state is None else heads.read_hash(tx, state.id, idx).hex() for idx in probe.indexes],
    )
