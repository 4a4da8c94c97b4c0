"""Votes against a fact in a reviewed project. One person can neither hide the fact nor add text to a briefing."""

from collections.abc import Sequence

from msgspec import structs

from cortex.db.connect import Tx
from cortex.memory.admission import people, policy
from cortex.memory.model import Fact
from cortex.memory.tally_sql import DISPUTED, DISPUTED_AT_HUB, select_tally

# These stand in for an objection's agent and reason. A voter chooses both, and nobody has admitted them.
WITHHELD_AGENT = "someone"
WITHHELD_REASON = "see the votes on this fact"

# These conditions are on a tally aliased `v`.
IN_REVIEWED = (
    f"(SELECT {policy.build_is_reviewed_sql('place.name')} FROM fact AS voted"
    " CROSS JOIN project AS place ON place.id = voted.project_id WHERE voted.id = v.fact)"
)
HAS_FEW_OPPONENTS = f"{people.build_count_sql('v.fact', 'v.digest', '-1')} < {people.PEOPLE_MIN}"
# Votes against a fact do not cancel the support that keeps an unvouched author's fact among the others.
KEEPS_SUPPORT = f"(v.resolved >= 0 AND v.vouched_pro AND {IN_REVIEWED})"

# These conditions are on a revision aliased `r`.
IS_DISPUTED = select_tally(
    f"iif(v.resolved, v.resolved < 0, {DISPUTED} AND NOT ({IN_REVIEWED} AND {HAS_FEW_OPPONENTS}))",
    f"iif(v.resolved, v.resolved < 0, {DISPUTED_AT_HUB})",
)
# Admission records a text again, so its support may be on an earlier revision than a later objection.
IS_SUPPORTED = (
    "EXISTS (SELECT 1 FROM vote_tally AS v CROSS JOIN revision AS same ON same.fact_id = v.fact"
    " CROSS JOIN transactions AS t ON t.log = same.log AND t.idx = same.idx AND t.digest = v.digest"
    f" WHERE v.fact = r.fact_id AND same.salt = r.salt AND {KEEPS_SUPPORT})"
)


def withhold_reasons(databases: Sequence[Tx], facts: Sequence[Fact]) -> list[Fact]:
    objected = {fact.project for fact in facts if fact.objection is not None}
    reviewed = {project for project in objected if any(policy.is_reviewed(tx, project) for tx in databases)}
    return [_withhold_reason(fact) if fact.project in reviewed else fact for fact in facts]


def _withhold_reason(fact: Fact) -> Fact:
    if fact.objection is None:
        return fact
    objection = structs.replace(fact.objection, agent=WITHHELD_AGENT, reason=WITHHELD_REASON)
    return structs.replace(fact, objection=objection)
