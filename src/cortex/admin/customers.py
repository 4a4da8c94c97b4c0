"""The projects of an application's customers: those of `for_user`, and those that a framework adapter created."""

from typing import Any

import msgspec

from cortex.base.user_projects import USER_PROJECT_GLOB
from cortex.db.connect import Tx, query_value
from cortex.memory.facts.application_data import IS_ADAPTER_PROJECT
from cortex.ops.permissions import Permissions

_LISTED_MAX = 100
# The projects by the first part of their names. One without facts is NULL, and counts as neither kind.
_ADAPTER_PROJECTS = f"""
WITH kinds AS MATERIALIZED (SELECT name, {IS_ADAPTER_PROJECT} AS is_adapter FROM project AS p WHERE name NOT GLOB ?)
SELECT substr(name, 1, instr(name, '/')), sum(is_adapter), max(NOT is_adapter),
    json_group_array(name) FILTER (WHERE is_adapter)
FROM kinds GROUP BY 1 HAVING max(is_adapter)
"""


def has_customers(tx: Tx) -> bool:
    query = f"SELECT 1 FROM project AS p WHERE p.name GLOB ? OR {IS_ADAPTER_PROJECT} LIMIT 1"
    return query_value(tx, query, (USER_PROJECT_GLOB,)) is not None


def hide_customers(tx: Tx, grant: Permissions) -> Permissions:
    """Return the permissions without the customers' projects. An adapter's cannot be told by their names."""
    names: list[str] = []
    rows: Any = tx.execute(_ADAPTER_PROJECTS, (USER_PROJECT_GLOB,))
    for owner, count, has_others, listed in rows:
        # Each hidden name slows down every read, so a large application is hidden by its prefix.
        names += [owner] if owner and count > _LISTED_MAX and not has_others else msgspec.json.decode(listed)
    return grant.hide_app_users(tuple(names))
