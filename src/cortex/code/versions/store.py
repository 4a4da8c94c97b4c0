"""The stored trees of one workspace: opening them, forking them, and adding versions."""

from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path

from msgspec.structs import replace

from cortex.base import times
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code import work_file
from cortex.code.storage import transaction, unsynced_transaction
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.trees.tree import Tree, advance_revision
from cortex.code.versions import listings, rows
from cortex.code.versions.budget import VersionBudget
from cortex.code.versions.model import FileVersion, StoredKind, StoredTree
from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound, TooLarge, Unavailable
from cortex.git.blobs import hash_blob
from cortex.git.model import PathChange, compare_files
from cortex.git.packed_files import TreeFiles
from cortex.git.program import GitHead

MAIN_TREE_NAME = "."

_CACHED_LISTINGS = 3
_TRUNKS = ("refs/remotes/origin/HEAD", "refs/heads/main", "refs/heads/master")


class VirtualTree(Tree):
    """A tree stored in the workspace database: a fork, snapshot, source, or a removed worktree's last state."""

    def __init__(self, row: StoredTree, trees: OpenTrees) -> None:
        super().__init__(f"virtual/{row.id}", row.name, "virtual", trees.read_blob)
        self.row = row
        self.head = GitHead(None, row.commit)

    def list_notes(self) -> list[str]:
        if self.row.kind == "disk":
            return ["a removed worktree, as it was last seen"]
        return [] if self.row.kind == "virtual" else [f"a read-only {self.row.kind}"]


class TreeStore:
    """The stored trees of a workspace. It is not thread-safe, and its writes join any open transaction."""

    def __init__(self, db: Tx, trees: OpenTrees, budget_mb: int) -> None:
        self.db = db
        self.trees = trees
        self.budget = VersionBudget(db, budget_mb)
        # The cached listings are shared, so callers must not modify them.
        self.read_listing = lru_cache(_CACHED_LISTINGS)(partial(listings.read_listing, db))

    def name_root(self, root: Path) -> str:
        return MAIN_TREE_NAME if root == self.trees.root else str(root)

    def find_row(self, tree: Tree) -> StoredTree | None:
        """Return the current row of a tree, or None for a commit or a folder that was never recorded."""
        if isinstance(tree, VirtualTree):
            row = rows.find_tree(self.db, tree.name)
            if row is None or row.id != tree.row.id:
                raise NotFound(f"the tree {tree.name} was deleted")
            return row
        return rows.find_tree(self.db, self.name_root(tree.root)) if tree.root else None

    def find_removed(self, name: str, root: Path) -> StoredTree | None:
        """Return the newest recorded worktree that had this root, or this folder or branch name."""
        linked = (row for row in rows.list_trees(self.db, "disk") if row.name != MAIN_TREE_NAME)
        named = (row for row in linked if str(root) == row.name or name in {Path(row.name).name, row.branch})
        return next(named, None)

    def open_tree(self, row: StoredTree) -> VirtualTree:
        tree = self.trees.by_key.get(f"virtual/{row.id}")
        if not isinstance(tree, VirtualTree) or tree.row.created_at != row.created_at:
            tree = VirtualTree(row, self.trees)
        self.trees.keep_open(tree.id, tree)
        self.refresh(tree)
        return tree

    def open_base(self, row: StoredTree) -> Tree:
        key = f"bases/{row.base}/{row.commit}"
        tree = self.trees.by_key.get(key)
        if tree is None:
            tree = Tree(key, "base", "virtual", self.trees.read_blob)
            tree.head = GitHead(None, row.commit)
            tree.replace_files(self.read_listing(row.base))
        return self.trees.keep_open(key, tree)

    def refresh(self, tree: VirtualTree) -> None:
        """Reload a tree if another process wrote to it or a rollback undid a write."""
        with self.db:
            tree.row = self.find_row(tree) or tree.row
            if tree.revision != tree.row.revision:
                tree.replace_files(self.list_files(tree.row))

    def list_files(self, row: StoredTree) -> TreeFiles:
        files = self.read_listing(row.base).copy()
        for version in rows.list_latest(self.db, row.id):
            if version.entry:
                files[version.path] = version.entry
            else:
                files.pop(version.path, None)
        return files

    def list_changes(self, row: StoredTree) -> list[PathChange]:
        latest = rows.list_latest(self.db, row.id)
        changes = (PathChange(each.path, self.read_listing(row.base).get(each.path), each.entry) for each in latest)
        return [change for change in changes if change.old != change.new]

    def read_base_version(self, row: StoredTree, path: str) -> FileVersion:
        """Return version 1 for a file in the base, or else version 0, which means "no such file"."""
        entry = self.read_listing(row.base).get(path)
        return FileVersion(path, 1, entry.blob, entry.mode, at=row.created_at) if entry else FileVersion(path, 0)

    def read_latest(self, row: StoredTree, path: str) -> FileVersion:
        return rows.find_version(self.db, row.id, path) or self.read_base_version(row, path)

    def select_taken_by_removal(self, row: StoredTree) -> dict[str, FileVersion]:
        """Return the last versions of files whose deletion may have been part of removing the worktree.

        A slow removal, as with a large ignored folder, is first detected as deletions of single files. Only a deletion
        that has an author or was committed is known to be intended.
        """
        git = self.trees.git
        deletions = rows.list_last_deletions(self.db, row.id)
        if git and deletions:
            with suppress(Unavailable):  # git has garbage-collected the commit
                tip = git.find_commit(f"refs/heads/{row.branch}") if row.branch else None
                committed = self.trees.open_commit(tip or row.commit).files
                intended = self.read_listing(row.base).keys() - committed.keys()
                deletions = [each for each in deletions if each.path not in intended]
        previous = (
            rows.find_version(self.db, row.id, each.path, each.version - 1) or self.read_base_version(row, each.path)
            for each in deletions
        )
        return {each.path: each for each in previous if each.blob}

    def add_version(self, row: StoredTree, latest: FileVersion, new: FileVersion, content: bytes | None) -> FileVersion:
        """Number, date and store the version that follows `latest`. The caller must hold a transaction."""
        new = replace(new, version=latest.version + 1, at=max(new.at or times.now(), latest.at))
        if new.blob and content is not None and not new.omitted:
            work_file.keep_content(self.db, new.blob, content, latest.blob)
        rows.insert_version(self.db, row.id, new)
        revision = self.db.execute("SELECT revision FROM tree WHERE id = ?", (row.id,)).get
        revision = advance_revision(revision, PathChange(new.path, latest.entry, new.entry))
        self.db.execute("UPDATE tree SET revision = ? WHERE id = ?", (revision, row.id))
        return new

    def fork_tree(self, origin: Tree, name: str, author: str, kind: StoredKind = "virtual") -> StoredTree:
        """Copy a refreshed tree into a new stored tree. Skip secrets files, and oversized files that git does not have.

        Only the first fork of a revision reads files. Raises Conflict and ChangedMeanwhile.
        """
        # A virtual tree has nothing to lose before its first write, and that write does an fsync.
        with (unsynced_transaction if kind == "virtual" else transaction)(self.db) as tx:
            if rows.find_tree(tx, name):
                raise Conflict(f"a tree named {name} already exists", "choose another name")
            base = tx.execute("SELECT base FROM tree WHERE origin_revision = ? LIMIT 1", (origin.revision,)).get
            return rows.insert_tree(tx, name, kind, base or self._freeze(origin), origin, author)

    def open_trunk(self, commit: str | None) -> Tree:
        """Open a commit's last ancestor on the main branch. Only that branch is trusted to stay in git."""
        git = self.trees.git
        if git and commit:
            with suppress(Unavailable):  # without git, every file is stored
                present = git.run("for-each-ref", "--format=%(refname)", *_TRUNKS).split()
                trunk = next((name for name in _TRUNKS if name in present), None)
                return self.trees.open_commit(git.find_merge_base(commit, trunk) if trunk else commit)
        return self.trees.open_commit(None)

    def _freeze(self, origin: Tree) -> str:
        frozen = Tree("", "", "virtual", self.trees.read_blob)
        frozen.copy_files(origin)
        for change in compare_files(self.open_trunk(origin.head.commit).files, origin.files):
            if change.new and not self._keep_file(origin, change.path):
                committed = self.trees.open_commit(origin.head.commit).files.get(change.path)
                frozen.apply([PathChange(change.path, change.new, committed)])
        listings.store_listing(self.db, frozen)
        return frozen.revision

    def _keep_file(self, tree: Tree, path: str) -> bool:
        if work_file.has_content(self.db, tree.files[path].blob):
            return not is_secret_file(path)
        try:
            content = tree.read(path)
        except TooLarge, NotFound:
            return False
        if is_secret_file(path, content):
            return False
        work_file.keep_content(self.db, hash_blob(content, self.trees.algorithm), content)
        return True
