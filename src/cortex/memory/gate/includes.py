"""The rules by which projects include another one, such as a company's handbook.

Saved rules are never changed, so a cluster, a restore and a device can merge them in any order. The present rules come
from replaying them together with the ledger's renames.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from msgspec import structs

from cortex.base.project_patterns import match_globs, to_glob
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.db.connect import Tx, query_value
from cortex.memory.projects import projects
from cortex.memory.state_records import HUB_INFO, IncludeRule
from cortex.trust.admission import policy

_RENAMES = (
    "SELECT ts, subject, project FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename' AND ts >= ?"
    " ORDER BY ts, log, idx"
)


def list_saved(tx: Tx) -> list[IncludeRule]:
    """List the rules that were set in this database, oldest first."""
    rows: Any = tx.execute("SELECT * FROM project_include ORDER BY set_at, pattern, project")
    return [
        IncludeRule(set_at=at, pattern=pattern, project=project, is_included=bool(is_included), set_by=actor)
        for at, pattern, project, is_included, actor in rows
    ]


def list_known(tx: Tx) -> list[IncludeRule]:
    """List the saved rules and, on a device, those of its hub, oldest first."""
    hub = HUB_INFO.read(tx)
    return sorted({*list_saved(tx), *(hub.includes if hub else ())}, key=structs.astuple)


def list_rules(tx: Tx) -> list[IncludeRule]:
    """List the present rules, under their projects' present names. For each included project, the last match wins."""
    known = list_known(tx)
    renames: list[Any] = tx.execute(_RENAMES, (known[0].set_at,)).fetchall() if known else []
    rules: list[IncludeRule] = []
    for rule in known:
        while renames and renames[0][0] < rule.set_at:
            rules = _apply_rename(rules, *renames.pop(0)[1:])
        rules = add_rule(rules, rule)
    for _, old, new in renames:
        rules = _apply_rename(rules, old, new)
    return rules


def add_rule(rules: Sequence[IncludeRule], new: IncludeRule) -> list[IncludeRule]:
    """Put a rule in the place of those that it covers. A removal stays only as an exception to a wider rule."""
    kept = [rule for rule in rules if rule.project != new.project or not matches(new.pattern, rule.pattern)]
    wider = (rule for rule in kept if rule.project == new.project and rule.is_included)
    if new.is_included or any(may_overlap(rule.pattern, new.pattern) for rule in wider):
        kept.append(new)
    return kept


def _apply_rename(rules: Sequence[IncludeRule], old: str, new: str) -> list[IncludeRule]:
    """Follow the rename of an included project, and let a renamed project keep its includes and its exceptions."""
    rules = [structs.replace(rule, project=new) if rule.project == old else rule for rule in rules]
    renamed = [rule for rule in rules if rule.pattern != old]
    if "*" in new:  # the name would be read as a pattern
        return renamed
    for rule in _find_deciding(rules, old).values():
        if rule.is_included != (rule.project in select_included(renamed, new)) and rule.project != new:
            renamed = add_rule(renamed, structs.replace(rule, pattern=new))
    return renamed


def matches(pattern: str, name: str) -> bool:
    """Check whether a pattern matches a name, or covers another pattern: only a wildcard can match a `*`."""
    return match_globs([to_glob(pattern)], name) if "*" in pattern else pattern == name


def may_overlap(one: str, other: str) -> bool:
    """Check whether two patterns match a common name."""
    if "*" not in one or "*" not in other:
        return matches(one, other) or matches(other, one)
    # Between their first and last wildcards, a name has room for the middle parts of both.
    starts = sorted((pattern.partition("*")[0] for pattern in (one, other)), key=len)
    ends = sorted((pattern.rpartition("*")[2] for pattern in (one, other)), key=len)
    return starts[1].startswith(starts[0]) and ends[1].endswith(ends[0])


def _find_deciding(rules: Sequence[IncludeRule], name: str) -> dict[str, IncludeRule]:
    return {rule.project: rule for rule in rules if matches(rule.pattern, name)}


def select_included(rules: Sequence[IncludeRule], name: str) -> list[str]:
    """Return the projects that the rules add to a project. Includes do not chain."""
    if not projects.may_include(name):
        return []
    return [project for project, rule in _find_deciding(rules, name).items() if rule.is_included and project != name]


def is_suspended(name: str, included: str, is_reviewed: Callable[[str], bool]) -> bool:
    """Check whether an include would let anyone who writes to an open project instruct a reviewed project's agents."""
    return is_reviewed(name) and not (is_subscribed_project(included) or is_reviewed(included))


def describe_suspended(
    rules: Sequence[IncludeRule], names: Iterable[str], is_reviewed: Callable[[str], bool]
) -> list[str]:
    return [
        f"{name} does not get the facts of {included} while it is reviewed and {included} is open"
        for name in names
        for included in select_included(rules, name)
        if is_suspended(name, included, is_reviewed)
    ]


def read_included(tx: Tx, name: str, rules: Sequence[IncludeRule]) -> tuple[str, ...]:
    """Return the projects that a project includes, except the suspended ones."""
    is_reviewed = partial(policy.is_reviewed, tx)
    return tuple(each for each in select_included(rules, name) if not is_suspended(name, each, is_reviewed))


def list_projects(tx: Tx) -> list[str]:
    """List the projects that have facts and can include another."""
    rows: Any = tx.execute(f"SELECT name FROM project AS p WHERE {projects.IN_USE} ORDER BY name")
    return [name for (name,) in rows if projects.may_include(name)]


def find_last_change(tx: Tx) -> str:
    """Return the time of the latest rule or rename, or "". A new rule must be later."""
    renamed_at = query_value(
        tx, "SELECT max(ts) FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'"
    )
    return max([str(renamed_at or ""), *(rule.set_at for rule in list_known(tx))])
