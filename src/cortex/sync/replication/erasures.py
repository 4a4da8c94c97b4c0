"""Tombstones for facts that other nodes forgot, and repair of erasures that have no entry in any log."""

from typing import Any

from cortex.base import limits
from cortex.base.ids import to_hex
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.ledger import attribution, chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory.changes import derived_data
from cortex.memory.erasure.erasure import ADOPTING_ACTOR
from cortex.memory.facts import change_versions
from cortex.memory.projects import projects
from cortex.sync.replication import rule, settle


def make_tombstone(tx: Tx, fact_id: str, project: str, at: str) -> bool:
    """Erase a fact, even an unknown one, and return whether any text was deleted. Call `settle_facts` afterwards."""
    fact_row: Any = tx.execute("SELECT project_id, erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()
    if fact_row is not None and fact_row[1] is not None:
        return False
    rows: list[Any] = tx.execute("SELECT id FROM revision WHERE fact_id = ?", (fact_id,)).fetchall()
    change_versions.mark_changed_by(tx, [row_id for (row_id,) in rows])
    for (row_id,) in rows:
        derived_data.remove_revision(tx, row_id)
        # Delete the row now. Otherwise, removing another current revision would put this one back in a dialogue window.
        tx.execute("DELETE FROM revision WHERE id = ?", (row_id,))
    reasons = tx.execute("DELETE FROM vote_reason WHERE fact = ? RETURNING 1", (fact_id,)).fetchall()
    deleted = bool(rows or reasons)
    number = projects.find_or_create(tx, project) if fact_row is None else fact_row[0]
    tx.execute(
        "INSERT INTO fact (id, tail, project_id, erased_at, scrubbed_at) VALUES (?1, ?2, ?3, ?4, ?5)"
        " ON CONFLICT (id) DO UPDATE SET tail = ?2, erased_at = ?4",
        (fact_id, to_hex(fact_id)[::-1], number, at, None if deleted else at),
    )
    tx.execute("INSERT OR IGNORE INTO awaited_erase VALUES (?)", (fact_id,))
    return deleted


def has_orphans(tx: Tx) -> bool:
    """Check whether a peer forgot facts for which no local log has an `erase` entry."""
    return query_value(tx, "SELECT 1 FROM awaited_erase") is not None


def adopt_orphans(tx: Tx, key: NodeKey, *, at: str, actor: str, api_key: str | None = None) -> int:
    """Write up to one batch of missing `erase` entries and return the count. Call this after a full sync with a peer.

    The node that forgot these facts may have been restored from a backup. Without the entries it would keep the texts.
    """
    rows: list[Any] = tx.execute(
        "SELECT f.id, p.name FROM awaited_erase AS a CROSS JOIN fact AS f ON f.id = a.fact_id"
        " JOIN project AS p ON p.id = f.project_id WHERE f.erased_at IS NOT NULL ORDER BY a.fact_id LIMIT ?",
        (limits.BATCH_FACTS_MAX,),
    ).fetchall()
    if not rows:
        return 0
    log = chain.LogAppender(checkpoint_signing.ensure_log(tx, key, at=at, actor=actor))
    for fact_id, project in rows:
        log.begin(at, ADOPTING_ACTOR if is_user_project(project) else actor)
        log.add("erase", subject=fact_id, project=project)
        log.end()
    state = log.flush(tx)
    checkpoint_signing.seal(tx, state, key)
    if api_key is not None:
        used = attribution.read_key(tx, api_key, synced=True)
        attribution.append(tx, [attribution.KeySpan(state.origin, log.opened.size, state.size - 1, used)], key)
    settle.settle_facts(tx, [fact_id for fact_id, _ in rows], rule.Renames(tx))
    return len(rows)
