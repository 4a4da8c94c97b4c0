"""Recording of edits in a new worktree before its first scan finishes, since agents start writing at once."""

import time

from cortex.code.trees.disk_tree import DiskTree
from cortex.code.versions import recording
from cortex.code.versions.store import TreeStore
from cortex.git import paths

# Deletions are not recorded until the first scan, so that scan cannot be postponed for long.
_POSTPONE_SECONDS_MAX = 2.0


class EarlyEdits:
    """Records files that are newer than the checkout. Its tree is never scanned, and has its own change feed."""

    def __init__(self, store: TreeStore, tree: DiskTree, checked_out_at: float) -> None:
        self._store = store
        self._tree = tree
        self._checked_out_at = checked_out_at
        self._has_walked = False
        self._scan_due_at = time.monotonic() + _POSTPONE_SECONDS_MAX

    def can_postpone_scan(self) -> bool:
        """Check whether every write is being recorded, and the worktree's first scan is not overdue."""
        return self._tree.walker.feed.has_events() is not None and time.monotonic() < self._scan_due_at

    def record(self) -> None:
        """Record the files written since the last call. Without a change feed, only the first call does anything."""
        store = self._store
        tree = self._tree
        walker = self._tree.walker
        if self._has_walked and not walker.feed.has_events():
            return
        changed = walker.poll()
        self._has_walked = True
        walker.forget(changed)
        since = self._checked_out_at  # compare ctime too, since a moved or copied file may keep its mtime
        edited = [path for path, status in walker.walk(changed) if max(status.st_mtime, status.st_ctime) >= since]
        if tree.git and edited:
            tree.head = tree.git.read_head()
            row = store.find_row(tree) or recording.register_tree(store, tree)
            recording.record_paths(store, tree, row, {path: True for path in edited if paths.printable(path) == path})

    def close(self) -> None:
        self._tree.close()
