"""Telling an agent that edits with its own tools about the locks of others."""

from collections.abc import Sequence
from contextlib import suppress

from cortex.code.answers.inquiry import Inquiry
from cortex.code.locks.leases import LockHolder, LockTarget, list_leases
from cortex.errors import Invalid

_WARNINGS_MAX = 3
_RECENT_FILES_MAX = 20


def describe_locks(inquiry: Inquiry, agent: str, names: Sequence[str]) -> list[str]:
    """A line for each of the first few locks in or above the edited files; without any, those that changed last."""
    tree = inquiry.view.tree
    edited = [] if names else [LockTarget(path) for path in list(tree.previous)[-_RECENT_FILES_MAX:]]
    for name in names:
        with suppress(Invalid):  # agents also edit files outside the tree
            edited.append(LockTarget(tree.locate(name, inquiry.folder)))
    others = (lease for lease in list_leases(inquiry.workspace.work_db) if lease.holder != LockHolder(agent, tree.id))
    found = [lease for lease in others if any(map(lease.target.overlaps, edited))]
    lines = [f"Locked: {lease.show().describe()}." for lease in found[:_WARNINGS_MAX]]
    more = len(found) - len(lines)
    return [*lines, f"`cortex lock list` shows {more:,} more there."] if more else lines
