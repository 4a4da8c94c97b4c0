"""The projects of an application's customers: those of `for_user`, and those that a framework adapter created."""

from cortex.base.user_projects import USER_PROJECT_GLOB
from cortex.db.connect import Tx, query_value
from cortex.memory.facts.application_data import IS_ADAPTER_PROJECT
from cortex.ops.permissions import Permissions


def has_customers(tx: Tx) -> bool:
    query = f"SELECT 1 FROM project AS p WHERE p.name GLOB ? OR {IS_ADAPTER_PROJECT} LIMIT 1"
    return query_value(tx, query, (USER_PROJECT_GLOB,)) is not None


def hide_customers(tx: Tx, grant: Permissions) -> Permissions:
    """Return the permissions without the customers' projects. An adapter's cannot be told by their names."""
    rows = tx.execute(f"SELECT name FROM project AS p WHERE {IS_ADAPTER_PROJECT} ORDER BY id")
    return grant.hide_app_users(tuple(str(name) for (name,) in rows))
