"""The mirror's records of facts and entities, and detection of those that may differ from their copy.

Most changes appear in the ledger. State that changes without a ledger entry for the fact, such as its vote tally, is
summarized in short strings. A fact is sent again if its summaries differ from those last sent.
"""

import heapq
from collections.abc import Iterator
from itertools import groupby
from typing import Any

from msgspec import Struct

from cortex.backup.mirror.manifest import MirrorManifest
from cortex.backup.mirror.records import MirrorRecord, RecordKey, decode_key, make_edge
from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.memory.changes.derived_data import EXTRACT
from cortex.memory.facts import lookup
from cortex.memory.gate.tally_sql import select_tally
from cortex.memory.index.vector_store import PASSAGE
from cortex.sessions.kept import session_turns

FACTS = "facts"
ENTITIES = "entities"

_TALLY = "concat_ws(' ', hex(substr(digest, 1, 8)), verdict, resolved, sigma_e6, tenths)"

# The time at which revision `r` is superseded by the next fact with the same key.
SUPERSEDED_AT = (
    "(SELECT later.valid_from FROM revision AS later WHERE later.project_id = r.project_id AND later.key = r.key"
    " AND later.retired_at IS NULL AND later.valid_from >= r.valid_from"
    " AND (later.valid_from, later.rev) > (r.valid_from, r.rev) ORDER BY later.valid_from LIMIT 1)"
)

# A device stores the hub's verdicts, but not its vote counts.
_VOTES = f"{select_tally('v.counted_pro', 'NULL')}, {select_tally('v.counted_con', 'NULL')}"
_FACT = (
    f"SELECT r.id, {SUPERSEDED_AT}, {_VOTES}, {lookup.COLUMNS} {lookup.FROM}"
    " WHERE r.fact_id = ? AND r.retired_at IS NULL"
)
_VECTORS = (
    "SELECT e.name, v.part_start, v.part_end, v.codes FROM vector AS v JOIN embedder AS e ON e.id = v.embedder_id"
    " WHERE v.revision_id = ? AND v.kind = ? ORDER BY v.part_start"
)
_MENTIONS = "SELECT e.id, e.key FROM mention AS m JOIN entity AS e ON e.id = m.entity_id WHERE m.revision_id = ?"
_RELATIONS = "SELECT subject_id, predicate, object_id FROM relation WHERE revision_id = ?"
_ENTITY = (
    "SELECT p.name, e.name, e.kind, e.facts FROM project AS p JOIN entity AS e ON e.project_id = p.id"
    " WHERE p.name = ? AND e.key = ?"
)
_FIELDS = (
    *("project", "content", "type", "tags", "key", "source", "meta", "confidence", "thread", "seq"),
    *("revision", "actor", "verdict", "resolved", "consensus_score"),
)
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


def read_fact(tx: Tx, fact_id: str) -> list[MirrorRecord]:
    """Return a fact's current revision and its edges, or an empty list if it was retracted or forgotten."""
    row: Any = tx.execute(_FACT, (fact_id,)).fetchone()
    if row is None:
        return []
    revision_id, superseded_at, votes_for, votes_against = row[:4]
    stored = lookup.decode_fact(row[4:])
    fact = session_turns.hide_prompts(stored)
    instants = {
        "recorded_at": fact.recorded_at,
        "valid_from": fact.valid_from,
        "valid_until": fact.valid_until,
        "ends_at": min(filter(None, (fact.valid_until, superseded_at)), default=None),
    }
    fields = {name: getattr(fact, name) for name in _FIELDS} | {"votes_for": votes_for, "votes_against": votes_against}
    fields |= {name: times.parse(instant) for name, instant in instants.items() if instant}
    if fact != stored:  # Its vectors and entities come from the prompts too.
        return [MirrorRecord(RecordKey("fact", fact_id), fact_id, fields)]
    record = MirrorRecord(RecordKey("fact", fact_id), fact_id, fields | _read_vectors(tx, revision_id))
    return [record, *_read_edges(tx, revision_id, record)]


def read_entity(tx: Tx, encoded_key: str) -> list[MirrorRecord]:
    key = decode_key(encoded_key)
    return [
        MirrorRecord(key, encoded_key, {"project": project, "name": name, "kind": kind, "facts": facts})
        for project, name, kind, facts in tx.execute(_ENTITY, tuple(key.id))
    ]


def _read_vectors(tx: Tx, revision_id: int) -> dict[str, Any]:
    rows = tx.execute(_VECTORS, (revision_id, PASSAGE)).fetchall()
    if not rows:
        return {}
    passages = [{"start": start, "end": end, "embedding": codes} for _, start, end, codes in rows]
    return {"model": rows[0][0], "embedding": passages[0]["embedding"], "passages": passages if rows[1:] else None}


def _read_edges(tx: Tx, revision_id: int, fact: MirrorRecord) -> list[MirrorRecord]:
    project = fact.fields["project"]
    entities = {number: RecordKey("entity", (project, key)) for number, key in tx.execute(_MENTIONS, (revision_id,))}
    edges = [make_edge("mentions", fact.owner, fact.key, entity, {}) for entity in entities.values()]
    for subject, predicate, other in tx.execute(_RELATIONS, (revision_id,)):
        fields = {"predicate": predicate, "fact": fact.key}
        edges.append(make_edge("relates_to", fact.owner, entities[subject], entities[other], fields, predicate))
    return edges
