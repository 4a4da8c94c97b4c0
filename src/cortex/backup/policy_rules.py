"""The restore step that keeps the policy of reviewed projects."""

from cortex.backup.sides import Side, select_ids
from cortex.db.connect import Tx
from cortex.memory.admission import policy
from cortex.memory.admission.policy import AdmissionRule
from cortex.memory.projects import IN_USE
from cortex.memory.state_records import HUB_INFO

UNKNOWN_POLICY = (
    "cannot tell whether projects became reviewed since the backup; check `cortex projects`, and run"
    " `cortex project set`"
)


def carry_rules(tx: Tx, side: Side) -> list[AdmissionRule]:
    """Add the replaced database's rules to the backup, and return the new ones. Of two rules, the later applies."""
    current = side.current
    if current is None or ((hub := HUB_INFO.read(current)) is not None and hub.policy):
        return []  # A device gets its rules from its hub.
    before = policy.list_rules(tx)
    for rule in policy.list_rules(current):
        if rule.admit == "reviewed" or not side.is_other_memory:
            policy.save_rule(tx, rule)
    return [rule for rule in policy.list_rules(tx) if rule not in before]


def list_reviewed(tx: Tx) -> set[str]:
    is_reviewed = policy.build_is_reviewed_sql("p.name")
    return set(select_ids(tx, f"SELECT name FROM project AS p WHERE {IN_USE} AND {is_reviewed}"))
