"""Refreshing a tree on disk together with its saved state in the index database."""

from collections.abc import Callable, Sequence
from contextlib import suppress

from cortex.base.progress import Progress
from cortex.code.index import tree_rows
from cortex.code.index.index_file import IndexFile
from cortex.code.index.tree_rows import TreeRow
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import SeenChange
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.trees.tree import Tree
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.git.model import compare_files

# If HEAD has moved and more files than this have changed, the tree is stored relative to the new HEAD.
_DIFFERENCES_MAX = 500


def refresh_tree(
    index: IndexFile,
    trees: OpenTrees,
    tree: DiskTree,
    announce: Callable[[Sequence[SeenChange]], None],
    progress: Progress,
) -> None:
    """Bring a tree up to date with its folder.

    Changes are announced before they are recorded, so a crash may repeat an announcement but never drops one. The
    caller must hold the scan lock, so that processes announce changes in the order in which they happened.
    """

    def record(changes: Sequence[SeenChange]) -> None:
        announce([change for change in changes if change.new or not tree.is_hidden(change.path)])
        tree.apply(changes)
        tree.note_previous(changes)
        with transaction(index.db) as tx:
            tree_rows.save_changes(tx, tree.root, changes, tree.revision)

    row = tree_rows.find_tree(index.db, tree.root)
    if row is None or row.revision != tree.revision:
        _load(index.db, trees, tree, row)
    head = tree.head
    fingerprints = tree.fingerprints
    tree.refresh(record, progress)
    if tree.fingerprints != fingerprints:
        tree_rows.save_fingerprints(index.db, tree.root, tree.fingerprints)
    has_left_base = row is not None and tree.head.commit not in {head.commit, row.base}
    if has_left_base and len(tree.previous) > _DIFFERENCES_MAX:
        _store(index.db, tree, trees.open_commit(tree.head.commit))


def _load(db: Tx, trees: OpenTrees, tree: DiskTree, row: TreeRow | None) -> None:
    """Load the state that any process last saved. A folder without saved state starts from its HEAD."""
    tree.suspect()
    if row is not None:
        with suppress(Unavailable):  # git has pruned the base commit, or git is unavailable
            tree.copy_files(trees.open_commit(row.base))
            differences = tree_rows.read_differences(db, row.id)
            tree.apply(differences)
            tree.note_previous(differences)
            tree.fingerprints = tree_rows.read_fingerprints(db, row.id)
        if tree.revision == row.revision:
            return
    base = trees.open_head(tree)
    if row is not None or not tree.files:
        tree.copy_files(base)
    _store(db, tree, base)


def _store(db: Tx, tree: DiskTree, base: Tree) -> None:
    differences = compare_files(base.files, tree.files)
    tree.previous.clear()
    tree.note_previous(differences)
    with transaction(db):
        tree_rows.start_tree(db, tree.root, base.head.commit)
        tree_rows.save_changes(db, tree.root, differences, tree.revision)
