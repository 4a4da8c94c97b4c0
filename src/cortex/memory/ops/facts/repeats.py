"""Repeats: a text that is stored again is a new statement of the same fact, with or without its key."""

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import REPEATED
from cortex.memory.changes import facts
from cortex.memory.facts import lookup, marks
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts import replacing
from cortex.memory.search import near_duplicates

# A repeat within this time is taken for a retry, unless something else was written in between.
RETRY_SECONDS = 60

_LAST_WRITE = "SELECT ts FROM ledger_log WHERE active = 1 AND log = 'transactions'"
_HAS_VALUE = f"SELECT 1 {lookup.FROM} WHERE p.name = ? AND r.key = ? AND r.retired_at IS NULL"


def match_key(tx: Tx, log: LogAppender, new: RevisionContent, *, may_revise: bool) -> RevisionContent:
    """Give a key to whichever lacks it: a new fact, or the current fact with its text. Return the fact to store."""
    for row_id in near_duplicates.find_same_text(tx, new.project, new.content, has_key=new.key is None):
        same = lookup.get_revision(tx, row_id)
        repeat = structs.replace(new, key=same.key)
        if same.id in new.replaces or facts.find_duplicate(tx, repeat, log.ts, log.actor, by_meta=True) != same.id:
            continue
        if new.key is None:
            return repeat
        # An earlier start would rewrite the key's history, and the next vote on a revision begins a new tally.
        is_first_value = query_value(tx, _HAS_VALUE, (new.project, new.key)) is None
        is_plain = same.source is None and not replacing.has_votes(tx, same)
        if may_revise and is_first_value and is_plain and marks.can_mark(tx, log.actor):
            replacing.record_again(tx, log, structs.replace(same, key=new.key))
    return new


def record_repeat(tx: Tx, log: LogAppender, fact: Fact) -> Fact:
    """Record that a fact was stated again just now, unless this is a retry or the agent is unvouched."""
    is_recent = log.ts < times.add_seconds(fact.stated_at, seconds=RETRY_SECONDS)
    is_retry = is_recent and str(query_value(tx, _LAST_WRITE)) <= fact.stated_at
    if is_retry or not marks.can_mark(tx, log.actor):
        return fact
    marks.write_mark(tx, log, REPEATED, fact.id, fact.project, times.to_micros(log.ts))
    return structs.replace(fact, repeated_at=log.ts)
