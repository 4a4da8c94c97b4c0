"""Lookups of the files that git tracks on each side of a session. Some merges need this, and trees do not record it."""

import os
from collections.abc import Iterable

from cortex.code.journal import targets
from cortex.code.sessions.sides import SessionSides, is_listed_file
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Unavailable
from cortex.git.model import FileEntry, PathChange


def is_tracked(workspace: Workspace, tree: Tree, path: str) -> bool:
    """Check whether a file is in a worktree's git index or, for a stored tree, in its commit."""
    if not isinstance(tree, DiskTree):
        return path in workspace.trees.open_commit(tree.head.commit).files
    rules = tree.walker.find_repository(path)
    return rules is not None and rules.relative(path) in rules.tracked.files


def list_untracked(workspace: Workspace, trees: SessionSides) -> list[str]:
    """Return the files that the session removed from git but kept on disk, and that the target still tracks."""
    base, tree, target = trees
    if not (isinstance(tree, DiskTree) and tree.git and isinstance(target, DiskTree)):
        return []
    dropped = workspace.trees.open_commit(base.head.commit).files.keys() - tree.walker.repositories[""].tracked.files
    return sorted(
        path
        for path in dropped
        if is_listed_file(tree, path) and not is_tracked(workspace, tree, path)
        if is_tracked(workspace, target, path)
    )


def find_ignored_clashes(tree: Tree, changes: Iterable[PathChange]) -> dict[str, FileEntry | None]:
    """Return the ignored files of a worktree that are in the way of the new files among `changes`."""
    if not isinstance(tree, DiskTree):
        return {}
    added = (change.path for change in changes if change.old is None and change.path not in tree.files)
    return {
        path: targets.read_file(tree.root, path, tree.algorithm)[0]
        for path in added
        if is_listed_file(tree, spelled := tree.walker.spell(path)) and spelled not in tree.files
    }


def track_ignored(workspace: Workspace, target: Tree, paths: Iterable[str]) -> list[str]:
    """Run `git add --force` in the target for merged files that it ignores, and return those files.

    The target must have been refreshed since they were written. Raises Unavailable.
    """
    if not isinstance(target, DiskTree) or target.git is None:
        return []
    ignored = sorted(path for path in paths if path not in target.files and is_listed_file(target, path))
    if ignored:
        command = ("-c", f"core.hooksPath={os.devnull}", "update-index", "--add", "-z", "--stdin")
        try:
            target.git.run(*command, stdin=os.fsencode("".join(f"{path}\0" for path in ignored)), writing={})
        except Unavailable as error:
            message = f"the files were written, but git still ignores {name_some(ignored)}: {error.message}"
            raise Unavailable(message, "run `git add --force` on them") from None
        workspace.refresh(target)
    return ignored
