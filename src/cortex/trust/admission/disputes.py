"""Votes against a fact. One person cannot hide it, and in a reviewed project cannot add text to a briefing either."""

from collections.abc import Sequence

from msgspec import structs

from cortex.db.connect import Tx
from cortex.memory.gate.tally_sql import DISPUTED, DISPUTED_AT_HUB, select_tally
from cortex.memory.model import Fact
from cortex.trust.admission import people, policy
from cortex.trust.admission.policy import IN_REVIEWED, KEEPS_SUPPORT

# These stand in for an objection's agent and reason. A voter chooses both, and nobody has admitted them.
WITHHELD_AGENT = "someone"
WITHHELD_REASON = "see the votes on this fact"


def _build_few_opponents_sql(*, may_be_reviewed: bool) -> str:
    """Return SQL that is true if too few people voted against tally `v`."""
    unknown = f"iif({IN_REVIEWED}, NULL, {people.MACHINE_OR_AGENT})" if may_be_reviewed else people.MACHINE_OR_AGENT
    return f"{people.build_count_sql('v.fact', 'v.digest', '-1', unknown=unknown)} < {people.PEOPLE_MIN}"


def _build_disputed_sql(*, may_be_reviewed: bool) -> str:
    has_few_opponents = _build_few_opponents_sql(may_be_reviewed=may_be_reviewed)
    return select_tally(
        f"iif(v.resolved, v.resolved < 0, iif({DISPUTED}, NOT {has_few_opponents}, 0))",
        f"iif(v.resolved, v.resolved < 0, {DISPUTED_AT_HUB})",
    )


# True if revision `r` is left out of briefings. The second form is for a database without reviewed projects.
IS_DISPUTED = _build_disputed_sql(may_be_reviewed=True)
IS_DISPUTED_IF_OPEN = _build_disputed_sql(may_be_reviewed=False)


def is_disputed(tx: Tx, fact: Fact) -> bool:
    """Check whether the votes against a fact keep it out of briefings."""
    query = f"SELECT {IS_DISPUTED} FROM revision AS r WHERE r.fact_id = ? AND r.number = ?"
    return bool(tx.execute(query, (fact.id, fact.revision)).get)


def build_device_columns(objection: str) -> tuple[str, str, str]:
    """Apply these rules to the verdict, vouched sum and objection that a hub sends. A device cannot count people."""
    has_few_opponents = _build_few_opponents_sql(may_be_reviewed=True)
    verdict = f"iif(v.verdict = 'disputed' AND {has_few_opponents}, 'contested', v.verdict)"
    vouched_sum = f"iif({verdict} <> 'disputed' AND {KEEPS_SUPPORT}, max(v.vouched_sum, 1), v.vouched_sum)"
    withheld = f"json_replace({objection}, '$[0]', '{WITHHELD_AGENT}', '$[1]', '{WITHHELD_REASON}')"
    return verdict, vouched_sum, f"iif({IN_REVIEWED}, {withheld}, {objection})"


def withhold_reasons(databases: Sequence[Tx], facts: Sequence[Fact]) -> list[Fact]:
    objected = {fact.project for fact in facts if fact.objection is not None}
    reviewed = {project for project in objected if any(policy.is_reviewed(tx, project) for tx in databases)}
    return [_withhold_reason(fact) if fact.project in reviewed else fact for fact in facts]


def _withhold_reason(fact: Fact) -> Fact:
    if fact.objection is None:
        return fact
    objection = structs.replace(fact.objection, agent=WITHHELD_AGENT, reason=WITHHELD_REASON)
    return structs.replace(fact, objection=objection)
