"""The policy that decides whether a project is open or reviewed."""

from typing import Any, Literal

import msgspec
from msgspec import Struct

from cortex.base.project_patterns import to_glob
from cortex.base.result import Result
from cortex.base.user_projects import USER_PROJECT_GLOB
from cortex.db.connect import Tx, query_value
from cortex.memory.facts.change_versions import mark_all_changed
from cortex.memory.projects.projects import has_includes
from cortex.memory.state_records import IncludeRule
from cortex.settings.project_detection import USER

Admit = Literal["open", "reviewed"]

HAS_REVIEWED = "EXISTS (SELECT 1 FROM admission_policy WHERE admit = 'reviewed')"
# Only a rule that requires review ignores letter case, so a stored rule never opens a project in another spelling.
_LATEST_RULE = (
    "FROM admission_policy AS rule WHERE iif(rule.admit = 'reviewed', lower({0}) GLOB lower(rule.glob),"
    " {0} GLOB rule.glob) ORDER BY rule.set_at DESC, rule.pattern LIMIT 1"
)


class AdmissionRule(Result, frozen=True, kw_only=True):
    """The policy for the projects that match a pattern.

    `publishers` are the API keys that may publish files, and `checker` is the one whose checks admit proposals.
    """

    pattern: str
    admit: Admit
    publishers: list[str] = []
    set_at: str
    set_by: str
    checker: str | None = None


class PolicyChanged(Struct, frozen=True):
    """The command that saves rules. Cluster members apply it in the same order as changes of API keys."""

    rules: tuple[AdmissionRule, ...]
    includes: tuple[IncludeRule, ...] = ()

    def apply(self, tx: Tx) -> None:
        for rule in self.rules:
            save_rule(tx, rule)
        rows = map(msgspec.structs.astuple, self.includes)
        tx.executemany("INSERT OR IGNORE INTO project_include VALUES (?, ?, ?, ?, ?)", rows)
        if has_includes(tx):  # a policy can also change what a project includes
            mark_all_changed(tx)


def build_is_reviewed_sql(name: str) -> str:
    """Return SQL that is true if a project is reviewed. `name` is an SQL expression for its name.

    The project `user` is part of every briefing, so it is reviewed if any project is. Only one person reads the project
    of an application's user, so that is never reviewed.
    """
    admit = f"(SELECT rule.admit {_LATEST_RULE.format(name)})"
    return (
        f"({HAS_REVIEWED} AND ({name} = '{USER}' OR {admit} IS 'reviewed' AND {name} NOT GLOB '{USER_PROJECT_GLOB}'))"
    )


def has_reviewed(tx: Tx) -> bool:
    # A hook reads a database without migrating it.
    return tx.table_exists("main", "admission_policy") and bool(query_value(tx, f"SELECT {HAS_REVIEWED}"))


def has_reviewed_outside(tx: Tx, patterns: list[str], project: str | None = None) -> bool:
    """Check for a rule of review, for `project` or for any, that new rules with these patterns would not replace."""
    is_replaced = "EXISTS (SELECT 1 FROM json_each(?1) WHERE pattern GLOB value)"
    matches = "(?2 IS NULL OR lower(?2) GLOB lower(glob))"
    query = f"SELECT 1 FROM admission_policy WHERE admit = 'reviewed' AND {matches} AND NOT {is_replaced} LIMIT 1"
    globs = msgspec.json.encode([to_glob(pattern) for pattern in patterns]).decode()
    return query_value(tx, query, (globs, project)) is not None


def is_reviewed(tx: Tx, project: str) -> bool:
    return has_reviewed(tx) and bool(query_value(tx, f"SELECT {build_is_reviewed_sql('?1')}", (project,)))


def list_publishers(tx: Tx, project: str) -> list[str]:
    names = query_value(tx, f"SELECT rule.publishers {_LATEST_RULE.format('?1')}", (project,))
    return [] if names is None else msgspec.json.decode(str(names), type=list[str])


def find_checker(tx: Tx, project: str) -> str | None:
    if not _has_checker_column(tx):
        return None
    name = query_value(tx, f"SELECT rule.checker {_LATEST_RULE.format('?1')}", (project,))
    return None if name is None else str(name)


def _has_checker_column(tx: Tx) -> bool:
    """Hooks, restores and a cluster's snapshots read databases without migrating them."""
    return bool(query_value(tx, "SELECT 1 FROM pragma_table_info('admission_policy') WHERE name = 'checker'"))


def list_rules(tx: Tx) -> list[AdmissionRule]:
    """List the rules, oldest first."""
    columns = f"pattern, admit, publishers, set_at, set_by, {'checker' if _has_checker_column(tx) else 'NULL'}"
    rows: Any = tx.execute(f"SELECT {columns} FROM admission_policy ORDER BY set_at")
    return [
        AdmissionRule(
            pattern=pattern, admit=admit, publishers=msgspec.json.decode(names), set_at=at, set_by=actor, checker=key
        )
        for pattern, admit, names, at, actor, key in rows
    ]


def delete_rules(tx: Tx) -> None:
    tx.execute("DELETE FROM admission_policy")
    mark_all_changed(tx)


def save_rule(tx: Tx, rule: AdmissionRule) -> None:
    """Store a rule in place of the earlier ones that it covers, unless a later one covers it.

    Rules can therefore be merged in any order.
    """
    is_covered = "SELECT 1 FROM admission_policy WHERE ? GLOB glob AND set_at >= ? LIMIT 1"
    if query_value(tx, is_covered, (rule.pattern, rule.set_at)):
        return
    glob = to_glob(rule.pattern)
    tx.execute("DELETE FROM admission_policy WHERE pattern GLOB ? AND set_at < ?", (glob, rule.set_at))
    publishers = msgspec.json.encode(rule.publishers).decode()
    row = (rule.pattern, glob, rule.admit, publishers, rule.set_at, rule.set_by, rule.checker)
    tx.execute("INSERT INTO admission_policy VALUES (?, ?, ?, ?, ?, ?, ?)", row)
    # Cached results may depend on the policy.
    query = "UPDATE project SET version = random(), altered = random() WHERE lower(name) GLOB lower(?) OR name = ?"
    tx.execute(query, (glob, USER))


# True if tally `v` is that of a fact in a reviewed project.
IN_REVIEWED = (
    f"(SELECT {build_is_reviewed_sql('place.name')} FROM fact AS voted"
    " CROSS JOIN project AS place ON place.id = voted.project_id WHERE voted.id = v.fact)"
)
# True if a vouched agent supports tally `v` there. Votes against it do not cancel that.
KEEPS_SUPPORT = f"(v.resolved >= 0 AND v.vouched_pro AND {IN_REVIEWED})"
# The same for revision `r`. Admission records a text again, so its support may be on an earlier revision.
IS_SUPPORTED = (
    "EXISTS (SELECT 1 FROM vote_tally AS v CROSS JOIN revision AS same ON same.fact_id = v.fact"
    " CROSS JOIN transactions AS t ON t.log = same.log AND t.idx = same.idx AND t.digest = v.digest"
    f" WHERE v.fact = r.fact_id AND same.salt = r.salt AND {KEEPS_SUPPORT})"
)
