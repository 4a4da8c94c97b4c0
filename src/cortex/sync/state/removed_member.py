"""The marker for a member that was removed from its cluster.

Such a member is not told of revoked keys, and its writes reach no other node. It therefore refuses API keys and writes.
The marker is in the database, so that every process sees it.
"""

from cortex.db.connect import Tx, query_integer
from cortex.errors import Unavailable


class MemberRemoved(Unavailable):
    """The database belongs to a member that was removed from its cluster."""

    def __init__(
        self,
        message: str = "this node was removed from its cluster",
        hint: str = "use another member, or run `cortex cluster leave` here to make it a single node",
    ) -> None:
        super().__init__(message, hint)


def is_removed(tx: Tx) -> bool:
    """Check whether this member has learned that it was removed."""
    return bool(query_integer(tx, "SELECT removed FROM member"))
