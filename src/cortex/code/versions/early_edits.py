"""An agent starts in a new worktree at once, so what it writes is kept while all files are still being read."""

from cortex.code.trees import paths
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.versions import recording
from cortex.code.versions.store import TreeStore


class EarlyEdits:
    """Reads only the files that are newer than the checkout. Its tree is never scanned, and has a feed of its own."""

    def __init__(self, store: TreeStore, tree: DiskTree, checked_out_at: float) -> None:
        self._store = store
        self._tree = tree
        self._checked_out_at = checked_out_at
        self._has_walked = False

    def record(self) -> None:
        """Keep what was written since the last call. Without a change feed, only the first call looks."""
        store, tree, walker = self._store, self._tree, self._tree.walker
        if self._has_walked and not walker.feed.has_events():
            return
        changed, self._has_walked = walker.poll(), True
        walker.forget(changed)
        edited = [path for path, status in walker.walk(changed) if status.st_mtime >= self._checked_out_at]
        if tree.git and edited:
            tree.head = tree.git.read_head()
            row = store.find_row(tree) or recording.register_tree(store, tree)
            recording.record_paths(store, tree, row, [path for path in edited if paths.printable(path) == path])

    def close(self) -> None:
        """Release the change feed."""
        self._tree.close()
