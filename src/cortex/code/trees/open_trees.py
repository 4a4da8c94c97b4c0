"""Finding the trees of one workspace by folder or name, and keeping the recently used ones open."""

import os
from collections.abc import Container, Iterable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from cortex.base.system.name_folding import find_fold
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import Worktree
from cortex.code.trees.tree import ReadBlob, Tree
from cortex.code.trees.walker import FolderWalker
from cortex.errors import Invalid, NotFound, Unavailable
from cortex.git import git_layout, paths
from cortex.git.blobs import stamp_file
from cortex.git.git_layout import MAIN_TREE_ID, GitFolders, find_git_folders
from cortex.git.program import Git, GitHead

OPEN_TREES_MAX = 24
OPEN_FILES_MAX = 100_000


class _LinkedWorktree(NamedTuple):
    """A linked worktree, with the stat data of the git files that describe it."""

    worktree: Worktree
    root: Path
    parent: str
    stamps: dict[Path, object]

    def is_unchanged(self) -> bool:
        return all(stamp_file(file) == stamp for file, stamp in self.stamps.items()) and not self.root.is_symlink()


class OpenTrees:
    """The open trees, by root, commit or id; the most recently used is last."""

    def __init__(self, root: Path, own_folder: Path, read_stored: ReadBlob, *, watch: bool) -> None:
        self.root = root
        self.git_folders = folders = find_git_folders(root)
        self.git = Git(root, folders) if folders else None
        self.algorithm = git_layout.read_hash_algorithm(folders.common) if folders else "sha1"
        self.fold = find_fold(root)
        self._is_partial_clone = folders is not None and git_layout.is_partial_clone(folders.common)
        self.by_key: dict[Path | str, Tree] = {}
        self._used_by_job: set[Path | str] = set()
        self._own_folder = git_layout.real_path(own_folder)
        self._read_stored = read_stored
        self._watch = watch
        self._linked: dict[str, _LinkedWorktree] = {}

    def read_blob(self, blob: str) -> bytes | None:
        content = self._read_stored(blob)
        try:
            return self.git.read_blob(blob) if content is None and self.git else content
        except Unavailable:  # git is not installed, which every result already notes
            return None

    def list_worktrees(self, seen_roots: Iterable[str]) -> list[Worktree]:
        """Return the workspace's existing worktrees. `seen_roots` helps find those that were moved without git."""
        if self.git_folders is None:
            return [Worktree(MAIN_TREE_ID, self.root.name, str(self.root))]
        listed = filter(None, [self._read_worktree(self.root), *self._list_linked(self.git_folders.common)])
        by_root = {worktree.root: worktree for worktree in listed}
        moved = (self._read_worktree(Path(root)) for root in seen_roots if root not in by_root)
        return [*by_root.values(), *filter(None, moved)]

    def read_git_activity(self, worktree: Worktree) -> float:
        """Return the time at which git last wrote a worktree's index, in seconds since the epoch, or 0 if unknown."""
        if self.git_folders:
            with suppress(OSError):
                index = f"{self.git_folders.common}/{'.' if worktree.id == MAIN_TREE_ID else worktree.id}/index"
                return os.stat(index).st_mtime  # noqa: PTH116 (a Path would take longer than the system call)
        return 0

    def open_root(self, root: Path) -> Tree:
        """Open the tree at a worktree's root. For a bare repository, open its HEAD."""
        folders = find_git_folders(root)
        if folders and not _is_worktree(root, folders):
            return self.open_revision("HEAD", self.git)
        tree = self.by_key.get(root)
        if not isinstance(tree, DiskTree) or tree.git_folders != folders:
            self.close_tree(root)
            tree = DiskTree(FolderWalker(root, self._own_folder, watch=self._watch), self.algorithm, self.read_blob)
        return self.keep_open(root, tree)

    def open_named(self, name: str, worktrees: list[Worktree], start: Path) -> Tree:
        """Open the worktree with this root, branch or name, or else a revision as resolved in the worktree `start`."""
        for field in ("root", "branch", "name"):
            roots = [worktree.root for worktree in worktrees if getattr(worktree, field) == name]
            if len(roots) > 1:
                raise Invalid(f"{len(roots)} worktrees are called {name}", f"specify a folder, such as {roots[0]}")
            if roots:
                return self.open_root(Path(roots[0]))
        folders = find_git_folders(start)
        return self.open_revision(name, Git(start, folders) if folders else None)

    def open_revision(self, revision: str, git: Git | None) -> Tree:
        try:
            commit = git.find_commit(revision) if git else None
        except Unavailable as error:
            raise NotFound(f"the revision {revision} cannot be read: {error.message}", error.hint) from None
        if commit is None:
            raise NotFound(
                f"there is no worktree or revision {revision}", "`cortex workspace show` lists the worktrees"
            )
        return self.open_commit(commit)

    def open_commit(self, commit: str | None) -> Tree:
        key = f"commits/{commit or 'none'}"
        tree = self.by_key.get(key)
        if tree is None:
            tree = Tree(key, "commit", "commit", self.read_blob)
            tree.head = GitHead(None, commit)
            tree.replace_files(self.git.list_commit(commit) if self.git and commit else {})
        return self.keep_open(key, tree)

    def open_head(self, tree: DiskTree) -> Tree:
        """Open the tree of the commit that a folder has checked out, or an empty tree if there is none."""
        if tree.git_folders:
            with suppress(Unavailable):  # the tree is then read as a plain folder, with a note
                return self.open_commit(Git(tree.root, tree.git_folders).read_head().commit)
        return self.open_commit(None)

    def learn_submodules(self, tree: DiskTree) -> None:
        """Register a worktree's checked-out submodules, so that commit listings include their files."""
        for top, rules in tree.walker.repositories.items():
            if top and self.git and top not in self.git.submodules:
                self.git.submodules[top] = rules.git
                self.by_key = {key: other for key, other in self.by_key.items() if other.kind != "commit"}

    def keep_open(self, key: Path | str, tree: Tree) -> Tree:
        """Mark a tree as recently used. This also adds a virtual tree, with its id as the key."""
        if not isinstance(tree, DiskTree):  # its files are meant for the workspace's disk
            tree.fold = self.fold
        if self._is_partial_clone:
            tree.fetch_hint = git_layout.PARTIAL_CLONE_HINT
        self.by_key.pop(key, None)
        self.by_key[key] = tree
        self._used_by_job.add(key)
        return tree

    def is_full(self) -> bool:
        files = sum(len(tree.files) for tree in self.by_key.values())
        return len(self.by_key) > OPEN_TREES_MAX or (files > OPEN_FILES_MAX and len(self.by_key) > 2)

    def close_tree(self, key: Path | str) -> None:
        if tree := self.by_key.pop(key, None):
            tree.close()

    def make_room(self, spared: Container[Tree], dispensable: Iterable[Path | str]) -> None:
        """Close trees during a job until the limits are met. Close unused ones first, then the `dispensable` ones."""
        unused = [key for key, tree in self.by_key.items() if key not in self._used_by_job and tree not in spared]
        # Close the newest first. Each job visits the sibling trees in the same order, so the oldest is needed next.
        for key in [*reversed(unused), *dispensable]:
            if self.is_full():
                self.close_tree(key)

    def close_surplus(self, spared: Sequence[Tree]) -> None:
        """After a job, close the trees whose folder is gone, and the least recently used ones beyond the limits."""
        self._used_by_job.clear()
        ranks = {tree: rank for rank, tree in enumerate(spared, 1)}  # these are closed last, in this order
        for key in sorted(self.by_key, key=lambda key: ranks.get(self.by_key[key], 0)):
            if self.is_full() or (isinstance(key, Path) and not os.access(key, os.F_OK)):
                self.close_tree(key)
        if self.git:
            self.git.close()

    def _list_linked(self, common: Path) -> list[Worktree]:
        """List the linked worktrees. There may be thousands, so reread only those whose files have changed."""
        known = self._linked
        self._linked = {}
        is_real = cache(lambda folder: git_layout.has_no_links(Path(folder)))
        for name in git_layout.list_linked_names(common):
            linked = known.get(name)
            if not (linked and linked.is_unchanged() and is_real(linked.parent)):
                linked = self._read_linked(common / "worktrees" / name)
            if linked:
                self._linked[name] = linked
        return [linked.worktree for linked in self._linked.values()]

    def _read_linked(self, private: Path) -> _LinkedWorktree | None:
        stamps = {file: stamp_file(file) for file in (private / "gitdir", private / "HEAD")}
        if (root := git_layout.read_linked_root(private)) is None:
            return None
        stamps[root / ".git"] = stamp_file(root / ".git")
        worktree = self._read_worktree(root)
        if worktree is None:
            return None
        if worktree.id != f"worktrees/{private.name}":  # a different worktree was moved to that path, so never cache it
            stamps[private] = object()
        return _LinkedWorktree(worktree, root, str(root.parent), stamps)

    def _read_worktree(self, root: Path) -> Worktree | None:
        folders = find_git_folders(root)
        own = self.git_folders
        if not (folders and own and folders.common == own.common and _is_worktree(root, folders)):
            return None
        name = git_layout.name_worktree(root, folders)
        return Worktree(folders.tree_id, name, str(root), git_layout.read_branch(folders))


def _is_worktree(root: Path, folders: GitFolders) -> bool:
    is_bare = root == folders.common or (folders.private == folders.common and git_layout.is_bare(folders.common))
    return not is_bare and paths.printable(str(root)) == str(root)
