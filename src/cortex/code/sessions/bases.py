"""Moving a base tree along the history, so that commits which are not a side's own work are not its changes."""

from collections.abc import Sequence

from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import DraftTree, read_available
from cortex.code.sessions.history import find_pulled_commits, find_shared_commit
from cortex.code.sessions.line_merges import try_merge_lines
from cortex.code.trees.disk_tree import select_checked_out
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import compare_files
from cortex.git.program import GitHead


def move_base(
    workspace: Workspace, base: Tree, before: Sequence[str], now: Sequence[str], checkouts: Sequence[Tree]
) -> Tree:
    """Change a base that contains the commits `before` into one that contains those of `now`.

    `checkouts` are the worktrees in which to look for the checked-out form of files that have a git filter.
    """
    git = workspace.trees.git
    if git is None or not now or set(before) == set(now):
        return base
    steps: list[tuple[str | None, str | None]] = []
    if len(before) <= len(now) == 1:
        steps.append((next(iter(before), None), now[0]))
    else:
        steps += [(commit, find_shared_commit(git, commit, *now)) for commit in before]
        known = [commit for _, commit in steps if commit]
        for commit in now:
            steps.append((find_shared_commit(git, commit, *known) if known else None, commit))
            known.append(commit)
    for old, new in steps:
        base = _apply_commits(workspace, base, old, new, checkouts) if old != new else base
    moved = DraftTree(base)
    moved.head = GitHead(None, now[0])
    return moved


def skip_pulled_commits(workspace: Workspace, base: Tree, tree: Tree) -> Tree:
    """Add the commits that `tree` pulled from a remote to its base."""
    git = workspace.trees.git
    started = base.head.commit
    own = tree.head.commit
    if not (git and started and own) or own == started:
        return base
    known = [started]
    for commit in find_pulled_commits(git, own):
        if (common := find_shared_commit(git, commit, *known)) != commit:
            base = _apply_commits(workspace, base, common, commit, [tree])
            known.append(commit)
    return base


def merge_file_lines(trees: Three[Tree], path: str) -> bytes | None:
    return try_merge_lines(trees.map(lambda tree: read_available(tree, path)))


def _apply_commits(
    workspace: Workspace, base: Tree, old: str | None, new: str | None, checkouts: Sequence[Tree]
) -> Tree:
    """Apply the difference between two commits to a base. Its uncommitted edits stay, unless they conflict."""
    trees = Three(workspace.trees.open_commit(old), base, workspace.trees.open_commit(new))
    moved = DraftTree(base)
    changes = compare_files(trees.base.files, trees.theirs.files)
    pending = {change.path: change for change in changes}
    for checkout in checkouts:
        converted = select_checked_out(checkout, trees.theirs, pending)
        moved.take_files(checkout, converted)
        pending = {path: change for path, change in pending.items() if path not in converted}
    moved.take_files(trees.theirs, pending)
    for path, change in pending.items():
        if base.files.get(path) not in {change.old, change.new} and (both := merge_file_lines(trees, path)):
            moved.replace_content(path, both, workspace.trees.algorithm)
    return moved
