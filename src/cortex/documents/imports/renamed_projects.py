"""Finds the project of exported facts, which may have been renamed since the export."""

from typing import Any

from cortex.db.connect import Tx
from cortex.memory.changes import restored_facts
from cortex.memory.ops.facts import holding_back
from cortex.memory.projects import projects
from cortex.ops.context import Context

_RENAMES = (
    "SELECT subject, project FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'"
    " ORDER BY ts, log, idx"
)
_HOMES = (
    "SELECT name FROM project WHERE id IN (SELECT project_id FROM fact WHERE id = ?1"
    " UNION ALL SELECT project_id FROM fact_by_tail WHERE tail >= ?2 AND tail < ?2 || 'g')"
)


def find_present_name(tx: Tx, ctx: Context, name: str, origin_id: str) -> str:
    """Return the present name of the project `name`, from which the fact `origin_id` was exported.

    A new project may have taken the old name. The fact itself, even if it is erased, then shows which one is meant.
    """
    with holding_back.open_counterpart(ctx) as other:
        databases = [tx] if other is None else [tx, other]
        later = [each for one in databases for each in _list_later_names(one, name) if ctx.reach.includes(each)]
        if not later or not ctx.reach.includes(name):
            return name
        homes = {home for one in databases for home in _list_homes(one, origin_id, name)}
        existing = [each for each in (name, *later) if any(projects.find_number(one, each) for one in databases)]
    return next((each for each in (*later, name) if each in homes), existing[0] if existing else name)


def list_names(tx: Tx, ctx: Context, project: str) -> list[str]:
    """Return a project's present and former names. A database in which it had no facts left has kept a former one."""
    names = {project: None}
    with holding_back.open_counterpart(ctx) as other:
        for one in [tx] if other is None else [tx, other]:
            renames: list[Any] = one.execute(_RENAMES).fetchall()
            for old, new in reversed(renames):
                if new in names:
                    names[old] = None
    return list(filter(ctx.reach.includes, names))


def _list_later_names(tx: Tx, name: str) -> list[str]:
    """Return the present names of the projects that once had this name, latest first."""
    names: list[str] = []
    renames: Any = tx.execute(_RENAMES)
    for old, new in renames:
        names = [new if each == old else each for each in names]
        if old == name:
            names.insert(0, new)
    return names


def _list_homes(tx: Tx, origin_id: str, name: str) -> list[str]:
    """Return the projects that have an exported fact, or the copy that was imported into the project `name`."""
    endings = restored_facts.derive_endings(origin_id, name)
    return [str(home) for ending in endings for (home,) in tx.execute(_HOMES, (origin_id, ending[::-1]))]
