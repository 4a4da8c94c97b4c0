"""The commit with which a whole branch is compared."""

import re
from typing import NamedTuple

from cortex.code.answers.inquiry import Inquiry
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.workspaces import session_rows
from cortex.documents.watchlist import checkouts
from cortex.errors import Invalid, NotFound
from cortex.git.program import Git

_HEAD = re.compile(r"^(HEAD|@)(?=$|[~^])")


class BranchBase(NamedTuple):
    """A revision, and its merge base with the tree's commit."""

    revision: str
    commit: str


def resolve_base(inquiry: Inquiry, revision: str) -> BranchBase:
    git = inquiry.workspace.trees.git
    head = inquiry.view.tree.head.commit
    if not (git and head):
        raise Invalid(f"cannot compare with {revision!r}: the tree has no commits", "name a symbol or a file instead")
    # Each worktree has its own HEAD and upstream. A tree without a folder has only a commit.
    tree = inquiry.view.tree
    if isinstance(tree, DiskTree) and tree.git_folders:
        git = Git(tree.root, tree.git_folders)
    commit = git.find_commit(_HEAD.sub(head, revision))
    if commit is None:
        hint = "set since to a branch, tag or commit of this repository"
        if _is_shallow(git):
            hint += "; for an older commit, first run `git fetch --unshallow`"
        raise NotFound(f"unknown revision {revision!r}", hint)
    base = git.find_merge_base(head, commit)
    if base is None:
        raise Invalid(
            f"cannot compare with {revision!r}: it shares no commit with this branch",
            "in a shallow clone, run `git fetch --unshallow`; otherwise choose another revision",
        )
    return BranchBase(revision, base)


def find_branch_base(inquiry: Inquiry) -> BranchBase | None:
    """Find where the tree left its work session's target or the default branch. None if it has no commits of its own.

    The default branch itself is compared with its remote.
    """
    git = inquiry.workspace.trees.git
    tree = inquiry.view.tree
    head = tree.head.commit
    if not (git and head):
        return None
    session = session_rows.find_by_tree(inquiry.workspace.work_db, tree)
    local = session.target_branch if session else None
    local = local or checkouts.find_default_branch(git.folders.common, "")
    revisions = [local] if local and local != tree.head.branch else []
    if remote := checkouts.find_remote_default(git.folders.common):
        revisions.append(remote.removeprefix("refs/remotes/"))
    newest = None
    for revision in revisions:
        commit = git.find_commit(revision)
        base = commit and git.find_merge_base(head, commit)
        if base and (newest is None or git.find_merge_base(newest.commit, base) != base):
            newest = BranchBase(revision, base)
    if newest is None and revisions and _is_shallow(git):
        inquiry.notes.append("To include the branch's commits in this shallow clone, run `git fetch --unshallow`.")
    return newest if newest and newest.commit != head else None


def _is_shallow(git: Git) -> bool:
    return (git.folders.common / "shallow").exists()
