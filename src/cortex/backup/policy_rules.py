"""The restore step that keeps the policy of reviewed projects, and what projects include."""

from msgspec import structs

from cortex.backup.sides import Side, select_ids
from cortex.db.connect import Tx
from cortex.memory.gate import includes
from cortex.memory.projects.projects import IN_USE, list_renames
from cortex.memory.state_records import HUB_INFO, IncludeRule
from cortex.trust.admission import policy
from cortex.trust.admission.policy import AdmissionRule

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


def carry_includes(tx: Tx, side: Side) -> list[IncludeRule]:
    """Add the includes and removals that were made after the backup, and return them."""
    if side.current is None or side.is_other_memory:
        return []
    before = includes.list_saved(tx)
    later = [rule for rule in includes.list_saved(side.current) if rule not in before]
    # The restore may revert a rename, so a later rule is also saved for the names in the backup.
    kept = {(rename.old, rename.at) for rename in list_renames(tx)}
    reverted = [rename for rename in reversed(list_renames(side.current)) if (rename.old, rename.at) not in kept]
    for rule in later:
        former = {rename.new: rename.old for rename in reverted if rename.at < rule.set_at}
        pattern = former.get(rule.pattern, rule.pattern)
        project = former.get(rule.project, rule.project)
        policy.PolicyChanged((), (rule, structs.replace(rule, pattern=pattern, project=project))).apply(tx)
    return later


def list_reviewed(tx: Tx) -> set[str]:
    is_reviewed = policy.build_is_reviewed_sql("p.name")
    return set(select_ids(tx, f"SELECT name FROM project AS p WHERE {IN_USE} AND {is_reviewed}"))
