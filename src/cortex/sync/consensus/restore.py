"""Checks for restoring a backup when the database or the backup belongs to a cluster member."""

from contextlib import ExitStack
from pathlib import Path

from cortex.errors import Conflict
from cortex.sync.consensus.position import lock_member_file


def prepare_member_restore(stack: ExitStack, database: Path, current: str | None, backup: str | None) -> str:
    """Keep the node from starting until `stack` closes. Return a note for the user about the vote ledger.

    `current` and `backup` name the members that the two databases belong to. A member's vote ledger is not marked as
    restored. The backup records its log position, and the node catches up from there.
    """
    if current is not None and backup != current:
        raise Conflict(
            f"cannot restore: {database} belongs to {current}, but the backup belongs to {backup or 'a single node'}",
            "restore it to another --db, or run `cortex cluster leave` first",
        )
    stack.enter_context(lock_member_file(database, "stop that node, restore, then start it again"))
    return (
        f"the database belongs to {backup}: `cortex serve` fetches the missing votes, keys and facts from the other "
        "members; to run it as a single node instead, use `cortex cluster leave --force`"
    )
