"""The checker of a reviewed project: an API key whose checks admit proposals.

A server has no clone, so it relies on the key for the quotes. It decides itself which proposals a check may admit.
"""

import re
from typing import Any

from cortex.base.ids import shorten_id
from cortex.base.quoting import flatten
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.tally_sql import SAME_STATEMENT
from cortex.memory.model import PROPOSAL_KEY, TEAM_META_KEY, Fact
from cortex.trust.admission import people, policy, proposals
from cortex.trust.votes.check_results import VOTES, CheckResult, CheckVerdict, parse_reason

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
    " WHERE r.fact_id = :fact AND r.number = :revision AND same.number >= :first AND b.timestamp <= :until"
    f" AND c.counted AND {people.build_holder_sql('c.agent', 'b.timestamp')} = :key ORDER BY c.leaf DESC LIMIT 1"
)
_HAS_VALID_KEY = "SELECT 1 FROM api_key WHERE name = ? AND revoked_at IS NULL AND ifnull(expires_at, '~') > ?"
_OPPOSED = "SELECT fact FROM vote_tally WHERE counted_con > 0"
# An earlier revision with a proposal's text that is another fact's, or that was admitted.
_EARLIER_TEXT = (
    "SELECT old.fact_id FROM revision AS r CROSS JOIN revision AS old ON old.project_id = r.project_id"
    " WHERE r.fact_id = ? AND r.number = ? AND old.id < r.id"
    " AND lower(trim(old.content, ' .!')) = lower(trim(r.content, ' .!'))"
    f""" AND (old.fact_id <> r.fact_id OR NOT instr(ifnull(old.meta, ''), '"{PROPOSAL_KEY}"')) LIMIT 1"""
)


def read_admitting_result(tx: Tx, fact: Fact, key_name: str, admitted_at: str) -> CheckResult | None:
    return _read_result(tx, fact, key_name, 1, admitted_at)


def _read_result(tx: Tx, fact: Fact, key_name: str, first_revision: int, until: str) -> CheckResult | None:
    bindings: dict[str, str | int] = {
        "fact": fact.id,
        "revision": fact.revision,
        "key": key_name,
        "first": first_revision,
        "until": until,
    }
    row: Any = tx.execute(_LATEST_VOTE, bindings).fetchone()
    result = row and parse_reason(row[1])
    return result if result and VOTES[result.verdict] == row[0] else None


def find_result(tx: Tx, fact: Fact, verdict: CheckVerdict) -> CheckResult | None:
    """Return the checker's result for this very revision, if it has that verdict.

    Accepting a proposal makes a new revision, so it ends the effect of an earlier contradiction.
    """
    key_name = policy.find_checker(tx, fact.project)
    result = None if key_name is None else _read_result(tx, fact, key_name, fact.revision, "~")
    return result if result and result.verdict == verdict else None


def count_waiting(tx: Tx, filters: Filters, now: str) -> int:
    """Count the proposals that wait for a maintainer. One that the checker has contradicted waits for its author."""
    waiting = set(proposals.list_waiting(tx, filters, now))
    opposed = waiting & {str(fact_id) for (fact_id,) in tx.execute(_OPPOSED)} if waiting else set()
    refuted = [each for each in opposed if find_result(tx, lookup.get_current(tx, each), "contradicted")]
    return len(waiting) - len(refuted)


def explain_obstacle(tx: Tx, proposal: Fact, record: proposals.Proposed, now: str) -> str | None:
    """Say why the checker cannot admit a proposal that it has confirmed."""
    key_name = policy.find_checker(tx, proposal.project)
    if not query_value(tx, _HAS_VALID_KEY, (key_name, now)):
        return "its API key is no longer valid"
    if record.by == key_name:
        return "it is the checker's own"
    is_part = record.thread or "#" in (record.key or "")  # of a conversation or a document
    if proposal.type not in _ADMITTED_TYPES or is_part or not proposals.needs_decision(proposal.type, proposal.project):
        return "only people decide facts of its kind"
    if proposal.valid_from > now:
        return "it begins in the future"
    if proposal.resolved or people.count_opponents(tx, proposal.id):
        return "someone has disputed it"
    for old in proposals.list_displaced(tx, proposal, now):
        if old.pinned:
            return f"it replaces the pinned fact {shorten_id(old.id)}"
        if not _is_correction(tx, old, proposal):
            return f"it replaces {shorten_id(old.id)}, and does more than correct what the checker has contradicted"
    # A maintainer who has taken a text out must not have to do so again.
    if earlier := query_value(tx, _EARLIER_TEXT, (proposal.id, proposal.revision)):
        return f"{shorten_id(str(earlier))} has had this text before"
    return None


def _is_correction(tx: Tx, old: Fact, proposal: Fact) -> bool:
    """Check that a proposal keeps all of a fact but its false statements. A file's fact is corrected in that file."""
    is_from_file = "#" in (old.key or "") or TEAM_META_KEY in (old.meta or ())
    result = find_result(tx, old, "contradicted")
    if result is None or is_from_file or old.resolved or old.type not in _ADMITTED_TYPES:
        return False
    false_parts = "|".join(re.escape(evidence.statement) for evidence in result.evidence if evidence.statement)
    kept_parts = re.split(false_parts, flatten(old.content))
    return all(part.strip(" .,;") in flatten(proposal.content) for part in kept_parts)
