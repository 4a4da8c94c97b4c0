"""A member that its cluster has removed gets no revocations, and its writes reach nobody. So it refuses both.

The mark is in the database, where every process that uses the file sees it.
"""

from cortex.db.connect import Tx, integer
from cortex.errors import Unavailable


class MemberRemoved(Unavailable):
    """The file belongs to a member that was removed from its cluster."""

    def __init__(
        self,
        message: str = "this node was removed from its cluster",
        hint: str = "use another member, or run `cortex cluster leave` here to make it a single node",
    ) -> None:
        super().__init__(message, hint)


def is_removed(tx: Tx) -> bool:
    """Whether this file's member knows that it was removed."""
    return bool(integer(tx, "SELECT removed FROM member"))
