"""Mirror records for facts and entities, read from the database."""

from typing import Any

from cortex.backup.mirror.records import MirrorRecord, RecordKey, decode_key, make_edge
from cortex.base import times
from cortex.db.connect import Tx
from cortex.memory.facts import lookup
from cortex.memory.gate.tally_sql import select_tally
from cortex.memory.index.vector_store import PASSAGE
from cortex.sessions.kept import session_turns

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
