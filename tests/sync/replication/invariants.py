"""The invariants of a node in the simulation, with a second, naive implementation of the merge rule."""

from collections import defaultdict
from typing import Any

from tests.sync.replication.replicas import Replica

from cortex.base import times
from cortex.base.progress import ignore_progress
from cortex.ledger.findings import Findings
from cortex.memory.changes import derived_data
from cortex.memory.facts import lookup
from cortex.memory.gate import gated, pages
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.graph import tables
from cortex.memory.index import vector_store
from cortex.memory.runtime import answer_cache
from cortex.memory.versions import slots
from cortex.trust.texts import fact_texts

EVERYTHING = Filters(reader=SYSTEM_READER, projects=None)


def check_rule(node: Replica) -> None:
    """Compare the rows with the documented merge rule, because all nodes could agree on a wrong result."""
    by_fact = defaultdict(list)
    renames = []
    for kind, subject, project, rev, parent, ts in node.rows(
        "SELECT kind, subject, project, rev, parent, t.ts FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log"
        " WHERE kind NOT IN ('origin', 'import') ORDER BY t.ts, origin, idx"
    ):
        if kind == "rename":
            renames.append((subject, project))
        else:
            by_fact[subject].append((kind, rev, parent, ts, project, len(renames)))
    for fact_id, erased_at in node.rows("SELECT id, erased_at FROM fact"):
        entries = by_fact[fact_id]
        revisions = node.rows(
            f"SELECT r.number, r.rev, r.retired_at, p.name {lookup.FROM} WHERE r.fact_id = ? ORDER BY 1", fact_id
        )
        erasures = [entry[3] for entry in entries if entry[0] == "erase"]
        assert not erasures or erasures[0] == erased_at, "the earliest erasure counts"
        assert ([] if erased_at else _expect_revisions(entries, renames)) == revisions, "rows differ from the rule"


def _expect_revisions(entries: list[Any], renames: list[Any]) -> list[Any]:
    remaining = [entry for entry in entries if entry[1]]
    project, earlier_renames = remaining[0][4:]
    for old, new in renames[earlier_renames:]:
        project = new if old == project else project
    expected = []
    while remaining:
        rev = min(entry[1] for entry in remaining if all(entry[2] != other[1] for other in remaining))
        remaining = [entry for entry in remaining if entry[1] != rev]
        ends = [entry[3] for entry in entries if entry in remaining or (entry[0], entry[2]) == ("retract", rev)]
        expected.append((len(expected) + 1, rev, min(ends, default=None), project))
    return expected


def check_texts(node: Replica) -> None:
    findings = Findings()
    fact_texts.check(node.tx, findings, since={}, progress=ignore_progress)
    assert findings.list == [], "false alarm"


def check_cache_expiry(node: Replica, *, good_clocks: bool) -> None:
    wall = node.now()
    now = compute_effective_now(node.tx, wall)
    [(next_visible,)] = node.rows("SELECT min(valid_from) FROM revision WHERE valid_from > ?", now)
    assert next_visible is None or not good_clocks, "a received fact is hidden"
    until = answer_cache.compute_expiry(node.tx, None, now, wall)
    assert until <= (next_visible or times.LAST), "an answer is kept too long"
    assert next_visible or until > wall, "answers are not kept"


def list_facts(node: Replica, view: TimeView) -> list[Any]:
    return pages.read_page(node.tx, EVERYTHING, view, before=None, limit=1000)[0]


def read_answers(node: Replica, moments: list[str]) -> dict[str, Any]:
    """Return the results of each kind of read, preserving their order."""
    tx = node.tx
    current = TimeView(None)
    latest = gated.list_ranked_facts(tx, EVERYTHING, current, ranks={"decision": 0}, other=1, limit=50, chars=100)
    fact_ids = node.rows("SELECT id, erased_at FROM fact ORDER BY id")
    answers = {
        "latest": latest,
        "export": list(gated.iter_facts(tx, EVERYTHING, current)),
        "history": [(row, lookup.read_history(tx, row[0])) for row in fact_ids],
        "slots": [slots.list_values(tx, SYSTEM_READER, project, "k") for project in "abc"],
        "neighbours": [gated.find_neighbours(tx, SYSTEM_READER, fact, current, 2) for fact in latest],
        "conflicts": node.rows("SELECT * FROM conflict_log"),
        "windows": node.rows("SELECT r.rev, w.content FROM window_text AS w JOIN revision AS r USING (id) ORDER BY 1"),
    }
    for moment in moments:
        page = answers[moment] = list_facts(node, TimeView(None, moment))
        assert len(page) == len({fact.id for _, fact in page}), "two revisions are believed at once"
    return answers


def process_backlog(node: Replica) -> None:
    """Do the background worker's pending tasks, with constant vectors."""
    with node.tx as tx:
        pending = defaultdict(list)
        for task, row_id in node.rows("DELETE FROM pending RETURNING task, revision_id"):
            pending[task].append(row_id)
        extracted = pending.pop(derived_data.EXTRACT, [])
        derived_data.store_extracted(tx, extracted, tables.find_entities(tx, extracted))
        for kind, row_ids in pending.items():
            parts = {row_id: [(0, 1, 0.005, bytes(8))] for row_id in row_ids}
            vector_store.insert(tx, vector_store.ensure_embedder(tx, "constant", 8), kind, parts)


_DERIVED = (
    "SELECT * FROM turn_window",
    "SELECT * FROM marked",
    "SELECT * FROM pending",
    "SELECT revision_id, kind FROM vector",
    "SELECT project_id, key, facts FROM entity",
    "SELECT m.revision_id, e.project_id, e.key FROM mention AS m JOIN entity AS e ON e.id = m.entity_id",
)


def check_derived(node: Replica) -> None:
    """Check that a rebuild does not change the derived data."""
    process_backlog(node)
    for index in ("revision_fts", "window_fts", "turn_fts"):
        node.rows(f"INSERT INTO {index} ({index}, rank) VALUES ('integrity-check', 1)")
    assert (
        node.rows(
            "SELECT v.id FROM vector AS v JOIN revision AS r ON r.id = v.revision_id"
            " WHERE (v.project_id, v.retired) <> (r.project_id, r.retired_at IS NOT NULL)"
        )
        == []
    ), "vectors are out of date"
    before = [sorted(node.rows(query)) for query in _DERIVED]
    with node.tx:
        derived_data.rebuild(node.tx)
    assert [sorted(node.rows(query)) for query in _DERIVED] == before, "derived data differs from a rebuild"
