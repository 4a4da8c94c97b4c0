"""Detection of facts that may differ from their copy in the mirror.

Most changes appear in the ledger. State that changes without a ledger entry for the fact, such as its vote tally, is
summarized in short strings. A fact is sent again if its summaries differ from those last sent.
"""

import heapq
from collections.abc import Iterator
from itertools import groupby

from msgspec import Struct

from cortex.backup.mirror.fact_records import SUPERSEDED_AT
from cortex.backup.mirror.manifest import MirrorManifest
from cortex.db.connect import Tx, query_value
from cortex.memory.changes.derived_data import EXTRACT

FACTS = "facts"
ENTITIES = "entities"

_TALLY = "concat_ws(' ', hex(substr(digest, 1, 8)), verdict, resolved, sigma_e6, tenths)"
_SUMMARIES = f"""
SELECT fact, mark FROM (
    SELECT fact, concat_ws(' ', 'votes', counted_pro, counted_con, {_TALLY}) AS mark FROM vote_tally
    UNION ALL SELECT fact, 'hub ' || {_TALLY} FROM hub_verdict
    UNION ALL SELECT fact_id, 'forgotten by a peer' FROM awaited_erase
    UNION ALL SELECT r.fact_id, 'entities pending ' || r.rev FROM revision AS r
        JOIN pending AS p ON p.revision_id = r.id AND p.task = {EXTRACT}
    UNION ALL SELECT r.fact_id, concat('superseded ', {SUPERSEDED_AT}) FROM revision AS r {{slot_index}}
        WHERE r.key IS NOT NULL AND r.retired_at IS NULL
)"""
_ALL_SUMMARIES = _SUMMARIES.format(slot_index="INDEXED BY revision_slot") + " ORDER BY fact, mark"
_SUMMARIES_OF_FACT = _SUMMARIES.format(slot_index="") + " WHERE fact = ?"


class MemoryPosition(Struct, frozen=True):
    """A point in a database's history. `logs` maps each log's row id to its size and last hash."""

    commit_token: bytes
    commits: int
    epoch: bytes
    last_vector: int
    logs: dict[int, tuple[int, bytes]]

    def count_entries(self, log: int) -> int:
        return self.logs[log][0] if log in self.logs else 0


def read_position(tx: Tx) -> MemoryPosition:
    [(token, commits, epoch, last_vector)] = tx.execute(
        "SELECT commit_token, change_seq, epoch, (SELECT ifnull(max(id), 0) FROM vector) FROM file_state, vector_epoch"
    )
    logs = tx.execute("SELECT id, size, head FROM ledger_log WHERE log = 'transactions' AND size > 0")
    return MemoryPosition(token, commits, epoch, last_vector, {log: (size, head) for log, size, head in logs})


def read_summaries(tx: Tx, fact_id: str) -> list[tuple[str, str]]:
    return list(tx.execute(_SUMMARIES_OF_FACT, (fact_id,)))


def is_continuation(tx: Tx, before: MemoryPosition, now: MemoryPosition) -> bool:
    """Check that the database has been neither restored nor reindexed since `before`."""
    read_hash = "SELECT hash FROM transactions WHERE log = ? AND idx = ?"
    has_history = all(head == query_value(tx, read_hash, (log, size - 1)) for log, (size, head) in before.logs.items())
    return has_history and before.epoch == now.epoch and before.commits <= now.commits


def list_changed_facts(
    tx: Tx, manifest: MirrorManifest, before: MemoryPosition | None, now: MemoryPosition
) -> Iterator[str]:
    """Yield the ids of the facts that may have changed. An id can appear more than once."""
    if before == now:
        return
    if before is None or not is_continuation(tx, before, now) or _has_renames(tx, before):
        queries = [
            tx.execute("SELECT id FROM fact"),
            manifest.db.execute("SELECT DISTINCT owner FROM record WHERE scope = ?", (FACTS,)),
        ]
    else:
        entries = "SELECT f.id FROM transactions CROSS JOIN fact AS f ON f.id = subject WHERE log = ? AND idx >= ?"
        vectors = "SELECT r.fact_id FROM vector AS v CROSS JOIN revision AS r ON r.id = v.revision_id WHERE v.id > ?"
        queries = [tx.execute(entries, (log, before.count_entries(log))) for log in now.logs]
        queries.append(tx.execute(vectors, (before.last_vector,)))
        yield from _compare_summaries(tx, manifest)
    yield from (fact_id for rows in queries for (fact_id,) in rows)


def _has_renames(tx: Tx, before: MemoryPosition) -> bool:
    renames = tx.execute("SELECT log, idx FROM transactions WHERE kind = 'rename'")
    return any(index >= before.count_entries(log) for log, index in renames)


def _compare_summaries(tx: Tx, manifest: MirrorManifest) -> Iterator[str]:
    merged = heapq.merge(tx.execute(_ALL_SUMMARIES), manifest.db.execute("SELECT * FROM mark ORDER BY fact, mark"))
    return (fact_id for (fact_id, _), copies in groupby(merged) if len(list(copies)) == 1)
