"""Committed changes that a merge of files cannot carry, and that a merge with commits leaves to git."""

import os
from collections.abc import Collection, Iterable
from datetime import datetime
from typing import NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.journal import targets
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.model import CodeSession
from cortex.code.sessions import sides
from cortex.code.sessions.landing import read_tree_changes
from cortex.code.sessions.line_merges import try_git_merge
from cortex.code.sessions.own_commits import read_session_log
from cortex.code.sessions.selection import is_copy_of_target
from cortex.code.sessions.submodules import find_changed_submodules
from cortex.code.sessions.tracking import list_untracked
from cortex.code.trees.disk_tree import DiskTree, select_checked_out
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict
from cortex.git import paths
from cortex.git.model import SUBMODULE, PathChange
from cortex.git.program import Git


class PassedPaths(NamedTuple):
    """The paths whose git objects pass through a merge, by the reason for it."""

    large: frozenset[str] = frozenset()
    submodules: frozenset[str] = frozenset()
    # Removed with `git rm --cached`.
    untracked: frozenset[str] = frozenset()
    # The lines of these files conflict, but their `merge` attribute tells git how to resolve that.
    driven: frozenset[str] = frozenset()
    # Large files that must stay out of the commits, since they are the user's uncommitted work.
    withheld: frozenset[str] = frozenset()

    @property
    def opaque(self) -> frozenset[str]:
        return self.large | self.submodules | self.untracked

    def covers(self, path: str) -> bool:
        """Check whether the plan leaves a file's content to git."""
        return path in self.large or path in self.driven or paths.is_below(path, self.submodules)

    def describe(self, changed: Collection[str]) -> list[str]:
        """Return notes on those of the `changed` paths that are missing from a plan's list of files."""
        remarks = {
            "Large files in the commits": self.large - self.withheld,
            "Submodules that the commits change (`git submodule update --init` checks them out)": self.submodules,
            "Removed from git, but left on disk": self.untracked,
            "Merged by git according to their `merge` attribute": self.driven,
        }
        named = {text: sorted(group.intersection(changed)) for text, group in remarks.items()}
        return [f"{text}: {name_some(names)}." for text, names in named.items() if names]


def find_passed_paths(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> PassedPaths:
    """Find the paths to leave to git. One with uncommitted changes or a stored decision remains part of the plan."""
    base, tree, target = trees
    git = workspace.trees.git
    if not (git and session.folder and target and base.head.commit and tree.head.commit):
        return PassedPaths()
    if target.root is None:  # a virtual tree gets no commits
        return PassedPaths()
    decided = {one.path for one in session_rows.list_resolutions(workspace.work_db, session)}
    committed = {change.path: change for change in read_tree_changes(git, base.head.commit, tree.head.commit)}
    committed |= _list_changes_after_picks(workspace, session, tree, target, committed)
    refused = decided | {path for path in committed if not session_guards.may_write(session, path)}
    changes = [change for path, change in committed.items() if path not in refused]
    untracked = {one.path for one in changes if one.new is None}.intersection(list_untracked(workspace, trees))
    differing = {change.path for change in sides.list_changes(workspace, base, tree)}
    large = {
        path
        for path in differing.union(committed) - refused - untracked
        if (sides.is_oversized(tree, path) or sides.is_oversized(target, path)) and not is_secret_file(path)
    }
    large -= select_uncommitted(workspace, tree, large)
    dirty = select_uncommitted(workspace, target, large & committed.keys())
    withheld = {path for path in dirty if is_copy_of_target(trees, path)}
    if entangled := sorted(dirty - withheld):
        raise Conflict(
            f"cannot commit: the target has uncommitted changes to {name_some(entangled)}, which is too large to merge",
            "commit or discard them first; nothing was changed",
        )
    aimed = workspace.trees.open_commit(target.head.commit).files
    written = (one.path for one in changes if one.path in large and one.new != aimed.get(one.path))
    large -= {path for path in written if path not in withheld and _was_copied_at_start(session, tree, path)}
    both = (one.path for one in changes if one.old and one.new and aimed.get(one.path) not in {None, one.old, one.new})
    driven = _select_driven(git, (path for path in both if not is_secret_file(path)))
    versions = Three(base, target, tree)
    driven = {
        path for path in driven if try_git_merge(Three(*map(read_available, versions, [path] * 3, strict=True))) is None
    }
    for side in (base, tree):
        driven -= select_uncommitted(workspace, side, driven)
    submodules = _select_submodules(trees, changes)
    removed = {path for path in submodules if committed[path].new is None}
    if edited := select_uncommitted(workspace, tree, _list_replacing_files(tree, committed, removed)):
        raise Conflict(
            f"cannot commit: the session has uncommitted changes in place of a submodule: {name_some(sorted(edited))}",
            "commit them in the session first; nothing was changed",
        )
    return PassedPaths(*map(frozenset, (large, submodules, untracked, driven, withheld)))


def select_uncommitted(workspace: Workspace, tree: Tree, candidates: Collection[str]) -> set[str]:
    """Return the paths at which a tree differs from its commit, other than by git's conversions and filters."""
    if not candidates:
        return set()
    committed = workspace.trees.open_commit(tree.head.commit)
    changed = {change.path for change in workspace.changes(tree, committed) if change.path in candidates}
    return changed - select_checked_out(tree, committed, changed)


def _list_changes_after_picks(
    workspace: Workspace, session: CodeSession, tree: Tree, target: Tree, changed: Collection[str]
) -> dict[str, PathChange]:
    """Return the reverts of commits that the target picked. They leave their files as the base has them."""
    own = read_session_log(workspace, session, tree, target).own
    picked = {change.path for commit in own if commit.is_copied for change in commit.changes}.difference(changed)
    return {change.path: change for commit in own for change in commit.changes if change.path in picked}


def _select_driven(git: Git, candidates: Iterable[str]) -> set[str]:
    """Return the files that git merges with `union`, or with a driver that keeps the target's version."""
    names = os.fsencode("".join(f"{path}\0" for path in candidates))
    fields = git.run("check-attr", "-z", "--stdin", "merge", stdin=names).split("\0") if names else []
    drivers = {path: name for path, name in zip(fields[:-1:3], fields[2::3], strict=True) if name != "unspecified"}
    config = git.read_config() if drivers else {}
    return {path for path, name in drivers.items() if name == "union" or config.get(f"merge.{name}.driver") == "true"}


def _was_copied_at_start(session: CodeSession, tree: Tree, path: str) -> bool:
    """Check whether a large file is older than its session, and so is the user's. The base does not list such files."""
    status = targets.read_status(tree.root / path) if tree.root and session.kind == "folder" else None
    started = datetime.fromisoformat(session.started_at).timestamp()
    return status is not None and max(status.st_ctime, status.st_mtime) <= started


def _list_replacing_files(tree: Tree, committed: Iterable[str], removed: Collection[str]) -> set[str]:
    """Return the ordinary files in the folders of removed submodules."""
    folders = {path for path in removed if not (tree.root and os.path.lexists(tree.root / path / ".git"))}
    if not folders:
        return set()
    return {path for path in (*tree.files, *committed) if paths.is_below(path, folders)}


def _select_submodules(trees: sides.SessionSides, changes: list[PathChange]) -> set[str]:
    """Return the submodules that the commits change, unless the session has changed them further."""
    links = [one for one in changes if all(entry is None or entry.mode == SUBMODULE for entry in (one.old, one.new))]
    current = find_changed_submodules(trees) if links else {}
    git = trees.tree.git if isinstance(trees.tree, DiskTree) else None
    selected = set()
    for change in links:
        commit = change.new.blob if change.new else None
        inner = git.open_submodule(change.path) if git else None
        is_edited = inner and {path for path, _ in inner.list_dirty()} - inner.list_tracked().submodules
        if current.get(change.path, commit) == commit and not is_edited:
            selected.add(change.path)
    return selected
