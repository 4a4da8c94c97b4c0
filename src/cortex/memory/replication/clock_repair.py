"""Continuing a log that is dated in the future under a new origin at the true time. No entry is changed or removed."""

from typing import Any

from cortex import limits, times
from cortex.db.connect import Tx, value
from cortex.ledger import chain, checkpoint_signing
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.node_key import NodeKey
from cortex.memory import lookup
from cortex.memory.changes import facts
from cortex.memory.model import RevisionContent
from cortex.memory.replication import rule, settle
from cortex.memory.replication.rule import MergeEntry

_CONTENT = f"SELECT {lookup.SAID}, r.salt FROM revision AS r WHERE r.rev = ?"
_OWN = "SELECT {} FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log WHERE l.origin GLOB ? AND {}"


def repair_clock(tx: Tx, key: NodeKey, *, now: str, actor: str) -> int | None:
    """Begin the new origin, and record each fact whose newest revision is dated ahead again. Returns their number.

    None if the log is not ahead. The true time of those revisions is unknown, so they get the earliest possible one:
    they must not win against a later edit on another node.
    """
    bound, before = times.later(now, seconds=limits.CLOCK_STEP_SECONDS), chain.active_log(tx)
    if before is None or before.ts <= bound:
        return None
    node = chain.node_name(before.origin)
    own = f"*/{node}/*"
    since = min(str(value(tx, _OWN.format("max(t.ts)", "t.ts <= ?"), (own, bound)) or now), now)
    ahead = _OWN.format("t.subject", "t.ts > ? AND t.rev IS NOT NULL GROUP BY 1 ORDER BY min(t.rev)")
    fact_ids = [str(fact_id) for (fact_id,) in tx.execute(ahead, (own, bound))]
    if key.vkey(before.origin) == before.vkey:
        checkpoint_signing.seal(tx, before, key)
    tx.execute("UPDATE ledger_log SET active = 0 WHERE id = ?", (before.id,))
    origin = chain.new_origin(node)
    log = chain.LogAppender(chain.create_log(tx, origin, key.vkey(origin), at=since, active=True))
    log.begin(since, actor)
    log.add("origin", subject=key.vkey(origin), parent=f"{before.origin} {before.size} {before.root.hex()}")
    log.end()
    # The logs no longer follow each other in time, so the merge rule applies from now on.
    tx.execute("UPDATE member SET seen = ?1 WHERE seen IS NULL OR seen > ?2", (since, bound))
    plans = [plan for fact_id in fact_ids if (plan := _choose_winner(tx, fact_id, since, bound))]
    for at, winner in sorted(plans, key=lambda plan: plan[0]):
        log.begin(times.later(max(at, log.ts), seconds=1e-6), actor)
        facts.revise(tx, log, _read_content(tx, winner, log.ts, bound), None)
        log.end()
    checkpoint_signing.seal(tx, log.flush(tx), key)
    settle.settle_own_entries(tx, log.opened.id, 1)
    return len(plans)


def _choose_winner(tx: Tx, fact_id: str, since: str, bound: str) -> tuple[str, MergeEntry] | None:
    """The revision that should be current and the time to record it at; None if the fact needs no repair."""
    ordered = rule.order_revisions(rule.read_entries(tx, fact_id))
    head = ordered[-1]
    if head.ts <= bound or not value(tx, "SELECT retired_at IS NULL FROM revision WHERE rev = ?", (head.rev,)):
        return None
    ended = {entry.parent for entry in rule.read_entries(tx, fact_id)}
    later = [entry for entry in ordered if entry.rev not in ended and since < entry.ts <= bound]
    return max([since, *(entry.ts for entry in ordered if entry.ts <= bound)]), max(later, default=head)


def _read_content(tx: Tx, entry: MergeEntry, at: str, bound: str) -> RevisionContent:
    """The salt is kept, and with it the votes, unless `valid_from` came from the wrong clock."""
    row: Any = tx.execute(_CONTENT, (entry.rev,)).fetchone()
    fields = dict(zip((*FACT_FIELDS, "salt"), row, strict=True))
    is_from_clock = "SELECT 1 FROM transactions WHERE subject = ? AND kind = 'fact' AND ts = ?"
    if fields["valid_from"] > bound and value(tx, is_from_clock, (entry.subject, fields["valid_from"])):
        fields["valid_from"] = at
    return RevisionContent(id=entry.subject, project=entry.project, dated=True, **fields)
