"""Deleting the branch of an ended session, or explaining why it stays."""

import os
import shlex
from collections.abc import Sequence
from pathlib import Path

from cortex.code.model import CodeSession
from cortex.code.sessions import finished, folders, sides
from cortex.code.sessions.history import find_shared_commit
from cortex.code.versions import rows as tree_rows
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Unavailable
from cortex.git.git_layout import find_git_folders
from cortex.git.program import Git


def release_branch(workspace: Workspace, session: CodeSession) -> list[str]:
    """Delete the branch that Cortex created for an ended session if its work is elsewhere. Return notes."""
    last = tree_rows.find_tree(workspace.work_db, sides.name_snapshot(session, "last"))
    other = last.branch if last and last.branch != session.branch else None
    is_left = other and workspace.trees.git and workspace.trees.git.find_commit(f"refs/heads/{other}")
    note = f"The session worked on the branch {other}, which stays, since Cortex did not create it."
    return _release_own_branch(workspace, session) + [note] * bool(is_left)


def _release_own_branch(workspace: Workspace, session: CodeSession) -> list[str]:
    git = workspace.trees.git
    branch = str(session.branch)
    merges = session_rows.list_merges(workspace.work_db, session)
    try:
        tip = git.find_commit(f"refs/heads/{branch}") if git else None
        if git is None or tip is None or any(merge.branch == branch for merge in merges):
            return []
        if session.kind == "adopted":
            return [f"The branch {branch} and its worktree stay, since Cortex did not create them."]
        if _delete_branch(workspace, git, session, tip):
            return []
    except Unavailable as error:
        return [f"The branch {branch} could not be deleted: {error.message}."]
    if session.folder and os.path.lexists(session.folder):
        return [f"The branch {branch} stays as long as its folder does."]
    reason = "since the merge brought only files" if merges and not merges[-1].commit else "since no other has them all"
    command = shlex.join(["git", "branch", "-D", branch])
    return [f"Its commits stay on the branch {branch}, {reason}. To delete it: {command}"]


def find_merged_commit(workspace: Workspace, session: CodeSession) -> str | None:
    """Return the session's last commit that a merge brought over, if a branch or worktree still has the copies."""
    git = workspace.trees.git
    merges = session_rows.list_merges(workspace.work_db, session)
    merge = next((merge for merge in reversed(merges) if merge.merged_commit), None)
    if not (git and merge and merge.commit and git.find_commit(merge.commit)):
        return None
    detached = _open_git(Path(merge.target)) if merge.branch is None else None
    head = detached.read_head().commit if detached else None
    is_kept = git.run("for-each-ref", "--count=1", "--contains", merge.commit, "refs/heads", "refs/remotes") or (
        head and find_shared_commit(git, merge.commit, head) == merge.commit
    )
    return merge.merged_commit if is_kept else None


def select_with_branch(workspace: Workspace, ended: Sequence[CodeSession]) -> list[CodeSession]:
    """Return the ended sessions whose branch still exists. If several had the same one, it belongs to the newest."""
    git = workspace.trees.git
    if git is None or not any(session.kind == "folder" for session in ended):
        return []
    existing = git.run("for-each-ref", "--format=%(refname:lstrip=2)", "refs/heads").splitlines()
    owners = {one.branch: one.id for one in reversed(session_rows.list_sessions(workspace.work_db, "all"))}
    return [one for one in ended if one.kind == "folder" and one.branch in existing and owners[one.branch] == one.id]


def _delete_branch(workspace: Workspace, git: Git, session: CodeSession, tip: str) -> bool:
    branch = str(session.branch)
    merged = find_merged_commit(workspace, session)
    own = _open_git(Path(session.folder)) if session.folder else None
    is_checked_out = own is not None and own.read_head().branch == branch
    if merged is None or find_shared_commit(git, tip, merged) != tip:
        return not is_checked_out and finished.delete_merged_branch(workspace, session)
    if own and is_checked_out:  # the folder stays, as when the agent works in it
        own.run("-c", f"core.hooksPath={os.devnull}", "update-ref", "--no-deref", "HEAD", tip, tip, writing={})
    folders.delete_branch(git, branch)
    return git.find_commit(f"refs/heads/{branch}") is None


def _open_git(root: Path) -> Git | None:
    git_folders = find_git_folders(root)
    return Git(root, git_folders) if git_folders else None
