"""Detection of submodules that a session added, removed or moved to another commit. Trees do not record these."""

from cortex.code.sessions.sides import SessionSides
from cortex.code.trees import paths
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.git import Git
from cortex.code.trees.model import SUBMODULE
from cortex.code.trees.tree import Tree


def find_changed_submodules(trees: SessionSides) -> dict[str, str | None]:
    """Map each submodule that differs from both base and target to the session's commit, or to None if removed."""
    base, tree, target = trees
    git = _get_git(tree)
    if git is None or base.head.commit is None or not any(".gitmodules" in one.files for one in (base, tree)):
        return {}
    started = _parse_submodules(git.run("ls-tree", "-r", "-z", base.head.commit), commit_column=2)
    own, target_git = _read_current_commits(git), _get_git(target)
    in_target = _read_current_commits(target_git) if target_git else started
    return {
        paths.printable(path): own.get(path)
        for path in sorted(started | own)
        if own.get(path) not in {started.get(path), in_target.get(path)}
    }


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
