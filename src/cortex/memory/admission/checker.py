"""The checker of a reviewed project: an API key whose checks admit proposals.

A server has no clone, so it relies on the key for the quotes. It decides itself which proposals a check may admit.
"""

from typing import Any

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx, query_value
from cortex.memory.admission import people, policy, proposals
from cortex.memory.checks.check_results import VOTES, CheckResult, parse_reason
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.tally_sql import SAME_STATEMENT
from cortex.memory.model import PROPOSAL_KEY, Fact

# The types of facts that describe something. A custom type is text that no check has seen.
_ADMITTED_TYPES = ("knowledge", "error")

# An SQL condition for the revisions (`r`) that a checker may have confirmed.
MAY_BE_CONFIRMED = (
    "EXISTS (SELECT 1 FROM admission_policy WHERE checker IS NOT NULL)"
    " AND EXISTS (SELECT 1 FROM vote_current WHERE fact = r.fact_id AND vote = 1)"
)
# The votes `c` on the statement that revision `r` makes, each with its ballot `b` and its reason `e`.
VOTES_ON_STATEMENT = (
    f"revision AS same ON {SAME_STATEMENT}"
    " CROSS JOIN transactions AS t ON t.log = same.log AND t.idx = same.idx"
    " CROSS JOIN vote_current AS c ON c.fact = r.fact_id AND c.digest = t.digest"
    " CROSS JOIN vote_ledger AS b ON b.id = c.leaf + 1 LEFT JOIN vote_reason AS e ON e.event_id = b.event_id"
)
_LATEST_VOTE = (
    f"SELECT c.vote, e.reason FROM revision AS r CROSS JOIN {VOTES_ON_STATEMENT}"
    " WHERE r.fact_id = :fact AND r.number = :revision AND c.counted AND b.timestamp <= :until"
    f" AND {people.build_holder_sql('c.agent', 'b.timestamp')} = :key ORDER BY c.leaf DESC LIMIT 1"
)
_HAS_OPPONENT = (
    f"SELECT 1 FROM revision AS r CROSS JOIN {VOTES_ON_STATEMENT}"
    " WHERE r.fact_id = ? AND r.number = ? AND c.vote < 0 AND c.counted LIMIT 1"
)
_OPPOSED = "SELECT fact FROM vote_tally WHERE counted_con > 0"
_WAS_ADMITTED = "SELECT 1 FROM revision AS r WHERE fact_id = ? AND content = ? AND NOT instr(ifnull(meta, ''), ?)"
_WAS_STORED = (
    "SELECT fact_id FROM revision WHERE project_id = (SELECT id FROM project WHERE name = ?)"
    " AND content = ? AND fact_id <> ? AND id < (SELECT id FROM revision WHERE fact_id = ?3 AND number = ?) LIMIT 1"
)


def read_result(tx: Tx, fact: Fact, key_name: str | None, until: str = "~") -> CheckResult | None:
    """Return the result in an API key's latest vote on a fact's statement, among those cast before `until`."""
    if key_name is None:
        return None
    bindings = {"fact": fact.id, "revision": fact.revision, "key": key_name, "until": until}
    row: Any = tx.execute(_LATEST_VOTE, bindings).fetchone()
    result = row and parse_reason(row[1])
    return result if result and VOTES[result.verdict] == row[0] else None


def has_verdict(tx: Tx, fact: Fact, verdict: str) -> bool:
    """Check whether the checker of the fact's project has reached this verdict."""
    result = read_result(tx, fact, policy.find_checker(tx, fact.project))
    return result is not None and result.verdict == verdict


def count_waiting(tx: Tx, filters: Filters, now: str) -> int:
    """Count the proposals that wait for a maintainer. One that the checker has contradicted waits for its author."""
    waiting = proposals.list_waiting(tx, filters, now)
    opposed = {fact_id for (fact_id,) in tx.execute(_OPPOSED)} if waiting else set()
    refuted = [
        each for each in waiting if each in opposed and has_verdict(tx, lookup.get_current(tx, each), "contradicted")
    ]
    return len(waiting) - len(refuted)


def explain_obstacle(tx: Tx, proposal: Fact, record: proposals.Proposed, now: str) -> str | None:
    """Say why the checker cannot admit a proposal that it has confirmed."""
    if record.by == policy.find_checker(tx, proposal.project):
        return "it is the checker's own"
    if (
        proposal.type not in _ADMITTED_TYPES
        or record.thread
        or not proposals.needs_decision(proposal.type, proposal.project)
    ):
        return "only people decide facts of its kind"
    if proposal.valid_from > now:
        return "it begins in the future"
    if proposal.resolved or query_value(tx, _HAS_OPPONENT, (proposal.id, proposal.revision)):
        return "someone has disputed it"
    for old in proposals.list_displaced(tx, proposal, now):
        if old.pinned:
            return f"it replaces the pinned fact {shorten_id(old.id)}"
        if old.type not in _ADMITTED_TYPES or old.resolved or not has_verdict(tx, old, "contradicted"):
            return f"it replaces {shorten_id(old.id)}, which only a person can end"
    # A maintainer who has taken a text out must not have to do so again.
    if query_value(tx, _WAS_ADMITTED, (proposal.id, proposal.content, f'"{PROPOSAL_KEY}"')):
        return "its admission was undone"
    if earlier := query_value(tx, _WAS_STORED, (proposal.project, proposal.content, proposal.id, proposal.revision)):
        return f"{shorten_id(str(earlier))} already had this text"
    return None
