"""The restore step that keeps the roles that were changed after the backup."""

from cortex.db.connect import Tx
from cortex.ops.node import roles
from cortex.ops.node_state import api_key_records


def carry_roles(tx: Tx, replaced: Tx) -> list[tuple[str, str]]:
    """Give the backup's API keys their later scopes. Return the name of each changed key, and a line for the report."""
    changed = [key for key in api_key_records.read_records(replaced) if api_key_records.merge_scope(tx, key)]
    return [(key.name, f"{key.name} stays a {roles.SCOPE_ROLES[key.scope]}") for key in changed if not key.revoked_at]
