"""Detection of requests that failed because of a missing fact that a peer may have."""

import re
from collections.abc import Callable

from msgspec import Struct

from cortex.base import ids
from cortex.db.connect import Tx, value
from cortex.errors import CortexError, Forgotten, RevisionConflict
from cortex.ops.context import Context

_FULL_ID = re.compile(r"[0-9a-f]{32}")


def find_check(ctx: Context, request: Struct, error: CortexError) -> Callable[[Tx], bool] | None:
    """Return a function that checks whether the request's data is still missing, or None if no peer can help."""
    items = getattr(request, "votes", None) or [request]
    if isinstance(error, RevisionConflict):
        # The voter may have read a newer revision on another node.
        return (lambda _: True) if hasattr(items[0], "vote") else None
    names = (getattr(item, "id", None) or getattr(item, "fact", None) for item in items)
    digits = {ids.plain(name.strip()) for name in names if isinstance(name, str)}
    fact_ids = [ids.dashed(one) for one in digits if _FULL_ID.fullmatch(one)]
    if not fact_ids or isinstance(error, Forgotten):
        return None

    def is_missing(tx: Tx) -> bool:
        # An inaccessible fact counts as missing. Otherwise the response time would reveal that it exists.
        query = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
        projects = (value(tx, query, (fact_id,)) for fact_id in fact_ids)
        return any(project is None or not ctx.reach.includes(str(project)) for project in projects)

    return is_missing
