"""Facts by unvouched agents. Briefings set them apart until the agent or the fact is vouched for.

trust/DESIGN.md explains which agents are unvouched. An author that is not in the vote ledger is never unvouched.
"""

from collections.abc import Iterable

import msgspec

from cortex.db.connect import Tx
from cortex.memory.gate.tally_sql import select_tally
from cortex.memory.model import Fact
from cortex.memory.projects import projects


def find_unvouched_ids(tx: Tx, facts: Iterable[Fact]) -> frozenset[str]:
    revisions = msgspec.json.encode([(fact.id, fact.revision) for fact in facts]).decode()
    query = _AMONG + build_apart_sql(may_be_reviewed=projects.may_be_reviewed(tx))
    return frozenset(str(fact_id) for (fact_id,) in tx.execute(query, (revisions,)))


def build_apart_sql(*, may_be_reviewed: bool) -> str:
    if not may_be_reviewed:
        return APART
    from cortex.trust.admission import policy  # most databases have no reviewed project

    return f"({APART} AND NOT {policy.IS_SUPPORTED})"


def build_unvouched_sql(name: str) -> str:
    # Agent names are case-insensitive. If Cortex created an agent's key on its first vote, the default level
    # "untrusted" is ignored. The level counts if the agent brought its own key or the admin key lowered it. The
    # redundant `kind <> 'vote'` lets SQLite use the partial index of non-vote events.
    return (
        f"(EXISTS (SELECT 1 FROM hub_unvouched) AND EXISTS (SELECT 1 FROM hub_unvouched AS u WHERE u.name = {name})"
        f" OR EXISTS (SELECT 1 FROM vote_agent AS a WHERE a.name = {name} COLLATE NOCASE"
        " AND (a.level = 'revoked' OR a.level = 'untrusted' AND ("
        "EXISTS (SELECT 1 FROM vote_key AS k WHERE k.agent = a.name AND k.custody = 'agent') OR a.name IN"
        " (SELECT l.event ->> '$.agent' FROM vote_ledger AS l WHERE l.kind <> 'vote' AND l.kind = 'trust')))))"
    )


# True if an unvouched agent wrote the current content, type or key. An agent that changes only a tag does not become
# the author and does not vouch for the text. One that undoes a retraction does: its entry is not what retired `b`.
_WROTE = (
    "EXISTS (SELECT 1 FROM revision AS w LEFT JOIN revision AS b ON b.fact_id = w.fact_id AND b.number = w.number - 1"
    " WHERE w.fact_id = r.fact_id AND w.number <= r.number AND w.number > ifnull("
    "(SELECT o.number FROM revision AS o WHERE o.fact_id = r.fact_id AND o.number < r.number AND o.content <> r.content"
    " ORDER BY o.number DESC LIMIT 1), 0)"
    " AND (w.content, w.type, w.key, w.log, w.idx) IS NOT (b.content, b.type, b.key, b.retired_log, b.retired_idx)"
    f" AND {build_unvouched_sql('w.actor')})"
)
# True if votes or a person's resolution vouch for this revision. The vote of its unvouched author does not count.
_VOUCHED = select_tally(
    "CASE WHEN v.resolved THEN v.resolved > 0"
    " WHEN v.verdict IN ('verified', 'disputed') THEN v.verdict = 'verified' ELSE v.vouched_sum > 0 END"
)
# True if a briefing sets a revision aliased `r` apart. Most facts have one revision, which is the fast path.
APART = f"(iif(r.number = 1, {build_unvouched_sql('r.actor')}, {_WROTE}) AND {_VOUCHED} IS NOT 1)"
_AMONG = (
    "SELECT r.fact_id FROM json_each(?) AS j CROSS JOIN revision AS r"
    " ON r.fact_id = j.value ->> 0 AND r.number = j.value ->> 1 WHERE "
)
