"""The submodules that a session added, removed or moved to another commit. Trees do not record these."""

import os
from collections.abc import Iterable

from cortex.code.sessions.sides import SessionSides
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.tree import Tree
from cortex.errors import Conflict
from cortex.git import paths
from cortex.git.git_layout import find_git_folders
from cortex.git.model import SUBMODULE, FileEntry
from cortex.git.program import Git

_KEPT_REFERENCES = "refs/cortex/delivered"
_FETCH = (
    *("-c", f"core.hooksPath={os.devnull}", "-c", "core.fsync=committed,reference", "-c", "protocol.version=2"),
    *("fetch", "--quiet", "--no-tags", "--no-recurse-submodules", "--no-write-fetch-head", "--no-auto-gc"),
    "--update-shallow",
)


def has_submodule(*entries: FileEntry | None) -> bool:
    return any(entry and entry.mode == SUBMODULE for entry in entries)


def find_changed_submodules(trees: SessionSides) -> dict[str, str | None]:
    """Map each submodule that differs from both base and target to the session's commit, or to None if removed."""
    base, tree, target = trees
    git = _get_git(tree)
    if git is None or base.head.commit is None or not any(".gitmodules" in one.files for one in (base, tree)):
        return {}
    started = _parse_submodules(git.run("ls-tree", "-r", "-z", base.head.commit), commit_column=2)
    own = _read_current_commits(git)
    target_git = _get_git(target)
    in_target = _read_current_commits(target_git) if target_git else started
    return {
        paths.printable(path): own.get(path)
        for path in sorted(started | own)
        if own.get(path) not in {started.get(path), in_target.get(path)}
    }


def copy_unpushed_commits(tree: Tree, target: Git, versions: Iterable[tuple[str, FileEntry | None]]) -> list[str]:
    """Fetch the submodule commits among `versions` that no remote has into the target's clones. Return their paths.

    Each worktree has its own clones, which are deleted with it. Raises Conflict if the target has no clone.
    """
    git = _get_git(tree)
    if git is None:
        return []
    links = {(path, entry.blob) for path, entry in versions if entry and entry.mode == SUBMODULE}
    return sorted({paths.printable(path) for path, commit in sorted(links) if _copy_commit(git, target, path, commit)})


def _copy_commit(own: Git, target: Git, path: str, commit: str) -> bool:
    source = _open_clone(own, path)
    if source is None or not source.find_commit(commit) or _is_fetched(source, commit):
        return False
    clone = _open_clone(target, path)
    if clone is None:
        raise Conflict(
            f"cannot commit: only the session has the commit {commit[:12]} of the submodule {paths.printable(path)}",
            "push it from the session's submodule, or clone that submodule in the target; nothing was merged",
        )
    for nested, linked in _parse_submodules(source.run("ls-tree", "-r", "-z", commit), commit_column=2).items():
        _copy_commit(source, clone, nested, linked)
    refspec = f"{commit}:{_KEPT_REFERENCES}/{commit}"
    clone.run(*_FETCH, str(source.folders.common), refspec, writing={"GIT_ALLOW_PROTOCOL": "file"})
    return True


def _is_fetched(clone: Git, commit: str) -> bool:
    """Check whether a remote branch has a commit, or the last fetch brought it, as for a tag or in a shallow clone."""
    if clone.run("for-each-ref", "--count=1", "--contains", commit, "refs/remotes"):
        return True
    return clone.find_commit("FETCH_HEAD") == commit


def _open_clone(git: Git, path: str) -> Git | None:
    """Open a submodule's repository, which remains after `git submodule deinit`."""
    if clone := git.open_submodule(path):
        return clone
    folder = git.folders.private / "modules" / path
    git_folders = find_git_folders(folder)
    # After `git rm`, the repository names a worktree that is gone, and git refuses to run in it.
    return Git(folder, git_folders) if git_folders and (git.root / path).is_dir() else None


def _get_git(tree: Tree | None) -> Git | None:
    return tree.git if isinstance(tree, DiskTree) else None


def _read_current_commits(git: Git) -> dict[str, str]:
    """Return the commit that each submodule has checked out, or else the one in git's index."""
    commits = _parse_submodules(git.run("ls-files", "--stage", "-z"), commit_column=1)
    for path in commits:
        if (submodule := git.open_submodule(path)) and (commit := submodule.read_head().commit):
            commits[path] = commit
    return commits


def _parse_submodules(listing: str, commit_column: int) -> dict[str, str]:
    entries = (line.split("\t", 1) for line in listing.split("\0") if line.startswith(f"{SUBMODULE:o} "))
    return {path: details.split()[commit_column] for details, path in entries}
