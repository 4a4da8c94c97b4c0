"""Project rows: lookup, creation and renaming."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

import msgspec

from cortex.base.result import Result
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.db.old_records import locate_records
from cortex.errors import Conflict, NotFound
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.state_records import HAS_HUB_INCLUDES
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender  # only for typing, to keep read-only commands fast

# This hint is not shown to models. A model should not decide to merge two projects permanently.
TO_JOIN = ", or merge the two permanently with `join` (`--join`)"
# A project's row (`p`) outlives its last fact, because erased facts refer to it. This condition hides such projects.
IN_USE = "EXISTS (SELECT 1 FROM revision WHERE project_id = p.id)"


class ProjectRename(Result, frozen=True):
    """A former name, the project's present name, and when it changed.

    `is_reused` if the old name has facts again. `is_alias` if requests for the old name reach the renamed project.
    """

    old: str
    new: str
    at: str
    is_reused: bool = False
    is_alias: bool = False


def has_renames(tx: Tx) -> bool:
    return (
        query_value(tx, "SELECT 1 FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'") is not None
    )


def list_renames(tx: Tx) -> list[ProjectRename]:
    """Return the renames, oldest first, without those that were reverted."""
    rows: list[Any] = tx.execute(
        "SELECT subject, project, ts FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'"
        " ORDER BY ts, log, idx"
    ).fetchall()
    present: dict[str, str] = {}
    renames = []
    for old, new, at in reversed(rows):
        present[old] = present.get(new, new)
        if present[old] != old:
            renames.append(ProjectRename(old, present[old], at, is_reused=has_facts(tx, old)))
    return renames[::-1]


def find_number(tx: Tx, name: str) -> int | None:
    project_id = query_value(tx, "SELECT id FROM project WHERE name = ?", (name,))
    assert project_id is None or isinstance(project_id, int)
    return project_id


def has_facts(tx: Tx, name: str) -> bool:
    return query_value(tx, f"SELECT 1 FROM project AS p WHERE name = ? AND {IN_USE}", (name,)) is not None


def may_have_other_spelling(tx: Tx, name: str) -> bool:
    """Check whether another project's name may differ only in case. SQLite can rule that out only for ASCII."""
    sql = "SELECT 1 FROM project WHERE name BETWEEN upper(?1) AND lower(?1) AND name <> ?1 AND lower(name) = lower(?1)"
    return not name.isascii() or query_value(tx, sql, (name,)) is not None


def keep_with_facts(tx: Tx, names: Iterable[str]) -> tuple[str, ...]:
    return tuple(name for name in dict.fromkeys(names) if has_facts(tx, name))


def follow_renames(tx: Tx, name: str) -> str:
    if find_number(tx, name) is not None:
        return name
    present = name
    renames: Any = tx.execute(
        "SELECT subject, project FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'"
        " ORDER BY ts, log, idx"
    )
    for old, new in renames:
        if old in (name, present):
            present = new
    return present


def find_or_create(tx: Tx, name: str) -> int:
    project_id = find_number(tx, name)
    return create(tx, name) if project_id is None else project_id


def create(tx: Tx, name: str) -> int:
    # Start with a random version. The id may be reused from a merged project, and its cached results must not match.
    tx.execute("INSERT INTO project (name, altered) VALUES (?, random())", (name,))
    return tx.last_insert_rowid()


def find_numbers(tx: Tx, names: tuple[str, ...] | None, reach: ProjectAccess) -> tuple[int, ...] | None:
    """Return the ids of the existing projects in `names`.

    If `names` is None, return the ids of all accessible projects, or None if access is unlimited.
    """
    if names is None and reach.limited:
        within, bindings = reach.to_sql("name")
        rows: Any = tx.execute(f"SELECT id FROM project WHERE {within} ORDER BY id", bindings)
        return tuple(project_id for (project_id,) in rows)
    if names is None:
        return None
    return tuple(project_id for name in names if (project_id := find_number(tx, name)) is not None)


def check_rename(tx: Tx, old: str, new: str, *, join: bool = False) -> None:
    """Raise NotFound for an unknown project, and Conflict if the new name is taken."""
    if find_number(tx, old) is None:
        raise NotFound(f"no such project: {old!r}", "`cortex projects` lists them")
    if old == new:
        raise Conflict(f"the project is already named {new!r}", "choose another name")
    if not join and find_number(tx, new) is not None:
        raise Conflict(f"project {new!r} already exists", f"choose another name{TO_JOIN}")


def rename(tx: Tx, log: LogAppender, old: str, new: str) -> None:
    check_rename(tx, old, new)
    tx.execute("UPDATE project SET name = ? WHERE name = ?", (new, old))
    log.add("rename", subject=old, project=new)


def would_change_access(tx: Tx, old: str, new: str) -> bool:
    """Check whether any API key has access to only one of two project names."""
    # A hook reads a database without migrating it.
    is_migrated = query_value(tx, "SELECT 1 FROM pragma_table_info('api_key') WHERE name = 'read_projects'")
    read_projects = "read_projects" if is_migrated else "NULL"
    query = f"SELECT projects, {read_projects} FROM api_key WHERE revoked_at IS NULL AND projects IS NOT NULL"
    for row in tx.execute(query).fetchall():
        lists = [msgspec.json.decode(str(text), type=list[str]) for text in row if text is not None]
        reach = ProjectAccess(tuple(pattern for patterns in lists for pattern in patterns))
        if reach.includes(old) != reach.includes(new):
            return True
    return False


def may_include(name: str) -> bool:
    """Check whether a project can include another, or be included. One person's facts can do neither."""
    return name != USER and not is_user_project(name)


def has_includes(tx: Tx) -> bool:
    # A hook reads a database without migrating it.
    if not tx.table_exists("main", "project_include"):
        return False
    locate_records(tx)
    return bool(query_value(tx, f"SELECT EXISTS (SELECT 1 FROM project_include) OR {HAS_HUB_INCLUDES}"))


def may_be_reviewed(tx: Tx) -> bool:
    """Check for any admission rule. Commands and hooks import the package `admission` only if there is one."""
    # A hook reads a database without migrating it.
    return tx.table_exists("main", "admission_policy") and bool(
        query_value(tx, "SELECT 1 FROM admission_policy LIMIT 1")
    )
