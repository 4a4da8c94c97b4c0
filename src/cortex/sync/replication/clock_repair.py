"""Repair of a log that is dated in the future. The log continues under a new origin at the correct time."""

from collections.abc import Mapping
from typing import Any

from msgspec import structs

from cortex.base import limits, times
from cortex.db.connect import Tx, query_value
from cortex.ledger import chain, checkpoint_signing
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.node_key import NodeKey
from cortex.memory.changes import facts
from cortex.memory.facts import lookup
from cortex.memory.model import RevisionContent
from cortex.sync.replication import placement, rejoin, rule, settle
from cortex.sync.replication.rule import MergeEntry

_CONTENT = f"SELECT {lookup.FIELD_COLUMNS}, r.salt FROM revision AS r WHERE r.rev = ?"
_OWN = "SELECT {} FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log WHERE l.origin GLOB ? AND {}"


def find_cuts(tx: Tx, now: str, shared: Mapping[str, int]) -> dict[str, int]:
    """Return where to truncate this node's logs, oldest first, to undo a future-dated rename that was never sent.

    A hub rejects such a rename, because until that date it would move every fact stored under the old name. `shared`
    maps each origin to the number of its entries that other nodes have.
    """
    bound = times.add_seconds(now, seconds=limits.CLOCK_STEP_SECONDS)
    state = chain.find_active_log(tx)
    logs: list[chain.LogState] = []
    while state is not None and state.ts > bound:
        logs.insert(0, state)
        parent = query_value(tx, "SELECT parent FROM transactions WHERE log = ? AND idx = 0", (state.id,))
        state = chain.find_log(tx, str(parent).partition(" ")[0])
    cuts: dict[str, int] = {}
    first_rename = "SELECT min(batch) FROM transactions WHERE kind = 'rename' AND log = ? AND idx >= ? AND ts > ?"
    for log in logs:
        shared_count = shared.get(log.origin, 0)
        if cuts and shared_count <= 1:
            cuts[log.origin] = 1
        else:
            # Shared entries may refer to revisions of an earlier log, so that log must not be cut.
            cut = query_value(tx, first_rename, (log.id, shared_count, bound))
            cuts = {log.origin: cut} if isinstance(cut, int) else {}
    return cuts


def repair_clock(tx: Tx, key: NodeKey, cuts: dict[str, int], *, now: str, actor: str) -> int | None:
    """Start the new origin. Re-record each fact whose newest revision is dated in the future.

    Return the number of such facts, or None if the log is not ahead. The true time of those revisions is unknown, so
    they get the earliest possible time. They then cannot win against a later edit on another node.
    """
    bound = times.add_seconds(now, seconds=limits.CLOCK_STEP_SECONDS)
    before = chain.find_active_log(tx)
    if before is None or before.ts <= bound:
        return None
    own = f"*/{chain.parse_node_name(before.origin)}/*"
    since = min(str(query_value(tx, _OWN.format("max(t.ts)", "t.ts <= ?"), (own, bound)) or now), now)
    ahead = _OWN.format("t.subject", "t.ts > ? AND t.rev IS NOT NULL GROUP BY 1 ORDER BY min(t.rev)")
    fact_ids = [str(fact_id) for (fact_id,) in tx.execute(ahead, (own, bound))]
    plans = [plan for fact_id in fact_ids if (plan := _choose_winner(tx, fact_id, since, bound))]
    contents = [(at, _read_content(tx, winner, bound)) for at, winner in sorted(plans, key=lambda plan: plan[0])]
    log = _begin_origin(tx, before, key, cuts.get(before.origin, before.size), at=since, actor=actor)
    # The logs now overlap in time, so the merge rule applies from now on.
    tx.execute("UPDATE member SET seen = ?1 WHERE seen IS NULL OR seen > ?2", (since, bound))
    if cuts:
        _move_tails(tx, cuts, log, key, bound)
    for at, content in contents:
        log.begin(times.add_seconds(max(at, log.ts), seconds=1e-6), actor)
        facts.revise(tx, log, content if content.dated else structs.replace(content, valid_from=log.ts), None)
        log.end()
    checkpoint_signing.seal(tx, log.flush(tx), key)
    if cuts:
        renamed = tx.execute("SELECT subject FROM transactions WHERE kind = 'rename' AND log = ?", (log.opened.id,))
        placement.settle_projects(tx, {str(name) for (name,) in renamed}, rule.Renames(tx))
    settle.settle_own_entries(tx, log.opened.id, 1)
    return len(contents)


def _begin_origin(tx: Tx, before: chain.LogState, key: NodeKey, size: int, *, at: str, actor: str) -> chain.LogAppender:
    """Start a new log after `size` entries of the old one. Unlike `chain.start_log`, ignore the old log's last time."""
    if key.vkey(before.origin) == before.vkey:
        checkpoint_signing.seal(tx, before, key)
    tx.execute("UPDATE ledger_log SET active = 0 WHERE id = ?", (before.id,))
    origin = chain.generate_origin(chain.parse_node_name(before.origin))
    root = chain.open_log(tx, before.id).compute_root(size)
    log = chain.LogAppender(chain.create_log(tx, origin, key.vkey(origin), at=at, active=True))
    log.begin(at, actor)
    log.add("origin", subject=key.vkey(origin), parent=f"{before.origin} {size} {root.hex()}")
    log.end()
    return log


def _move_tails(tx: Tx, cuts: dict[str, int], log: chain.LogAppender, key: NodeKey, bound: str) -> None:
    # Date the copies after every fact that a rename moved. Otherwise those facts would return to the old name.
    renamed = "SELECT subject FROM transactions WHERE kind = 'rename' AND ts > ?1"
    newest = f"SELECT max(ts) FROM transactions WHERE kind = 'fact' AND ts <= ?1 AND project IN ({renamed})"
    rejoin.copy_tails(tx, cuts, log, key, at=str(query_value(tx, newest, (bound,)) or log.ts))
    for state in chain.list_logs(tx):
        if state.origin in cuts:
            rejoin.truncate_log(tx, state, cuts[state.origin])
    for state in chain.list_logs(tx):
        if state.origin in cuts and key.vkey(state.origin) == state.vkey:
            checkpoint_signing.seal(tx, state, key)


def _choose_winner(tx: Tx, fact_id: str, since: str, bound: str) -> tuple[str, MergeEntry] | None:
    """Return the new recording time and the revision that should be current, or None if no repair is needed."""
    ordered = rule.order_revisions(rule.read_entries(tx, fact_id))
    head = ordered[-1]
    if head.ts <= bound or not query_value(tx, "SELECT retired_at IS NULL FROM revision WHERE rev = ?", (head.rev,)):
        return None
    ended = {entry.parent for entry in rule.read_entries(tx, fact_id)}
    later = [entry for entry in ordered if entry.rev not in ended and since < entry.ts <= bound]
    return max([since, *(entry.ts for entry in ordered if entry.ts <= bound)]), max(later, default=head)


def _read_content(tx: Tx, entry: MergeEntry, bound: str) -> RevisionContent:
    """Read a revision. Keep its salt to preserve its votes. `dated` is false if the faulty clock set `valid_from`."""
    row: Any = tx.execute(_CONTENT, (entry.rev,)).fetchone()
    fields = dict(zip((*FACT_FIELDS, "salt"), row, strict=True))
    is_from_clock = "SELECT 1 FROM transactions WHERE subject = ? AND kind = 'fact' AND ts = ?"
    is_wrong = fields["valid_from"] > bound and query_value(tx, is_from_clock, (entry.subject, fields["valid_from"]))
    return RevisionContent(id=entry.subject, project=entry.project, dated=not is_wrong, **fields)
