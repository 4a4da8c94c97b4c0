"""Queries for episodes and patterns."""

import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory.facts import lookup
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.reader import EVIDENCE_READER
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.sessions.episodes.evidence import select_evidence
from cortex.sessions.episodes.model import (
    EPISODE,
    PATTERN,
    is_derived_pattern,
    read_episode,
    read_pattern,
)

# A briefing shows a derived pattern only if it has at least this many episodes.
BRIEFED_EVIDENCE_MIN = 2
# Most listings need only the first few facts.
_READ_TOGETHER = 25

_BY_TYPE = "FROM project AS p CROSS JOIN revision AS r INDEXED BY revision_type ON r.project_id = p.id"
# The files and symbols of an episode. Earlier releases may have listed them only in its text.
_TOUCHED = "ifnull(nullif(json_extract(r.meta, '$.changes', '$.episode.units'), '[null,null]'), r.content)"


def read_facts(tx: Tx, kind: str, filters: Filters, view: TimeView, *, touching: str = "") -> Iterator[Fact]:
    """Yield the facts of one type, latest first. Imported dialogue turns, which have the type episode, are skipped.

    `touching` is a text without wildcards. It must end a word in an episode's list of files and symbols.
    """
    visible, bindings = filters.to_visible_sql(view)
    has_text = f"{_TOUCHED} || ' ' GLOB :text" if touching else "1"
    rows: list[Any] = tx.execute(
        f"SELECT r.id {_BY_TYPE} WHERE r.type = :kind AND r.thread IS NULL AND {has_text} AND {visible}"
        " ORDER BY r.valid_from DESC, r.rev DESC",
        {**bindings, "kind": kind, "text": f"*{touching}[^A-Za-z0-9_]*"},
    ).fetchall()
    for start in range(0, len(rows), _READ_TOGETHER):
        row_ids = [row_id for (row_id,) in rows[start : start + _READ_TOGETHER]]
        yield from gated.read_rows(tx, filters.reader, row_ids, limits.RECALL_FACT_CHARS).values()


def read_all_patterns(tx: Tx, project: str) -> list[Fact]:
    rows = tx.execute(
        f"SELECT DISTINCT r.fact_id {_BY_TYPE} WHERE p.name = ? AND r.type = ? ORDER BY r.fact_id",
        (project, PATTERN),
    ).fetchall()
    return [lookup.get_current(tx, str(fact_id)) for (fact_id,) in rows]


def is_unsupported(transactions: Iterable[Tx], view: TimeView, fact: Fact) -> bool:
    """Check whether a fact is a derived pattern that has too little evidence or whose counts are wrong."""
    if not is_derived_pattern(fact):
        return False
    pattern = read_pattern(fact)
    filters = Filters(reader=EVIDENCE_READER, projects=(fact.project,)).read_at(view.known_at)
    episodes = gated.read_visible([FactSource(tx, filters.adapt_to(tx)) for tx in transactions], view, pattern.evidence)
    counted = select_evidence(map(read_episode, episodes))
    successes = sum(episode.outcome == "success" for episode in counted)
    return len(counted) < max(BRIEFED_EVIDENCE_MIN, len(pattern.evidence)) or successes < pattern.successes


def map_imported_ids(facts: Iterable[Fact]) -> dict[str, str]:
    origins = ((fact.id, (fact.meta or {}).get("imported")) for fact in facts)
    return {str(origin.get("id")): fact_id for fact_id, origin in origins if isinstance(origin, dict)}


def find_citing_patterns(tx: Tx, fact_ids: Sequence[str], reach: ProjectAccess) -> list[str]:
    within, bindings = reach.to_sql("p.name")
    rows = tx.execute(
        "WITH episode AS MATERIALIZED (SELECT fact_id, meta ->> '$.imported.id' AS origin, project_id FROM revision"
        " WHERE fact_id IN (SELECT value FROM json_each(:ids)) AND +type = :episode)"
        f" SELECT DISTINCT r.fact_id {_BY_TYPE} CROSS JOIN json_each(r.meta, '$.pattern.evidence') AS cited"
        f" WHERE {within} AND r.type = :pattern AND (p.id, cited.value) IN"
        " (SELECT project_id, fact_id FROM episode UNION SELECT project_id, origin FROM episode)",
        {**bindings, "ids": json.dumps(list(fact_ids)), "episode": EPISODE, "pattern": PATTERN},
    )
    return sorted({fact_id for (fact_id,) in rows}.difference(fact_ids))
