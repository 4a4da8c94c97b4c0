"""An agent starts in a new worktree at once, so what it writes is kept while all files are still being read."""

import time

from cortex.code.trees import paths
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.versions import recording
from cortex.code.versions.store import TreeStore

# Deletions are recorded only from the first scan on, so it cannot wait for long.
_POSTPONE_SECONDS_MAX = 2.0


class EarlyEdits:
    """Reads only the files that are newer than the checkout. Its tree is never scanned, and has a feed of its own."""

    def __init__(self, store: TreeStore, tree: DiskTree, checked_out_at: float) -> None:
        self._store = store
        self._tree = tree
        self._checked_out_at = checked_out_at
        self._has_walked = False
        self._scan_due_at = time.monotonic() + _POSTPONE_SECONDS_MAX

    def can_postpone_scan(self) -> bool:
        """Whether every write is being kept, and the worktree's first scan is not overdue."""
        return self._tree.walker.feed.has_events() is not None and time.monotonic() < self._scan_due_at

    def record(self) -> None:
        """Keep what was written since the last call. Without a change feed, only the first call looks."""
        store, tree, walker = self._store, self._tree, self._tree.walker
        if self._has_walked and not walker.feed.has_events():
            return
        changed, self._has_walked = walker.poll(), True
        walker.forget(changed)
        since = self._checked_out_at  # a file that is moved or copied here may keep its mtime
        edited = [path for path, status in walker.walk(changed) if max(status.st_mtime, status.st_ctime) >= since]
        if tree.git and edited:
            tree.head = tree.git.read_head()
            row = store.find_row(tree) or recording.register_tree(store, tree)
            recording.record_paths(store, tree, row, [path for path in edited if paths.printable(path) == path])

    def close(self) -> None:
        """Release the change feed."""
        self._tree.close()
