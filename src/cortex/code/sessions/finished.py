"""Sessions that are done, because their branch was merged, rebased or squashed without Cortex."""

from contextlib import suppress
from pathlib import Path

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.model import CodeSession
from cortex.code.sessions import folders, history, sides
from cortex.code.sessions.selection import is_copy_of_target
from cortex.code.sessions.submodules import find_changed_submodules
from cortex.code.sessions.undone_work import find_shared_edits
from cortex.code.sessions.unfinished import find_unfinished_command
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, NotFound, Unavailable
from cortex.git.git_layout import find_git_folders
from cortex.git.program import Git, GitHead

DONE_NOTE = "It is done: its commits were merged elsewhere, and it has no later work. `cortex session clean` ends it."


def is_done(workspace: Workspace, session: CodeSession) -> bool:
    """Check whether an open session made commits, all of which were merged elsewhere, and has no other work.

    Its files are scanned only if its commits were merged. A session that cannot be read is not done.
    """
    if session.folder and not session.ended_at:
        with suppress(Conflict, NotFound, Unavailable):
            return _were_commits_merged(workspace, session) and not _has_work_left(workspace, session)
    return False


def delete_merged_branch(workspace: Workspace, session: CodeSession) -> bool:
    """Delete an ended session's branch if all its commits or their changes are elsewhere. Return whether it is gone."""
    git = workspace.trees.git
    branch = str(session.branch)
    assert git is not None
    if folders.delete_spare_branch(git, branch):
        return True
    tip = git.find_commit(f"refs/heads/{branch}")
    target = _read_target_head(workspace, session)
    line = sides.make_work_line(workspace, None, branch)
    if tip and target.commit and tip in history.divide_history(git, tip, line, target).settled:
        folders.delete_branch(git, branch)
    return git.find_commit(f"refs/heads/{branch}") is None


def _were_commits_merged(workspace: Workspace, session: CodeSession) -> bool:
    git = workspace.trees.git
    started = sides.get_base_row(workspace, session).commit
    root = Path(str(session.folder))
    own = _read_head(root)
    if git and own.commit is None:  # the folder is gone
        own = GitHead(session.branch, git.find_commit(f"refs/heads/{session.branch}"))
    if not (git and started and own.commit) or own.commit == started:
        return False
    target = _read_target_head(workspace, session)
    line = sides.make_work_line(workspace, root, own.branch or session.branch)
    if target.commit is None or session.target_branch not in {None, target.branch}:
        return False
    current = history.divide_history(git, own.commit, line, target)
    if own.commit not in current.settled:
        return False
    # A session that only pulled is also level with a remote. The reflog shows whether it had commits of its own.
    local = history.list_local_commits(git, line, own.commit)
    if not local:
        return current.was_landed
    last = local[0].commit
    return (
        any(one.is_authored for one in local)
        and history.find_shared_commit(git, last, started) != last
        and (current.was_landed or last in history.divide_history(git, last, line, target).settled)
    )


def _has_work_left(workspace: Workspace, session: CodeSession) -> bool:
    trees = base, tree, _ = sides.open_sides(workspace, session)
    sides.require_current(session, tree, "clean")
    shared = find_shared_edits(workspace, session, trees)
    base, undone = shared.add_to(workspace, session, base, trees.tree)
    changes = sides.list_changes(workspace, base, tree)
    return bool(
        any(not (is_secret_file(one.path) and is_copy_of_target(trees, one.path)) for one in changes)
        or undone
        or shared.explain_rewrites(base)
        or find_unfinished_command(tree)
        or find_changed_submodules(trees)
    )


def _read_target_head(workspace: Workspace, session: CodeSession) -> GitHead:
    is_folder = session.target == "." or Path(session.target).is_absolute()
    return _read_head(workspace.trees.root / session.target) if is_folder else GitHead()


def _read_head(root: Path) -> GitHead:
    git_folders = find_git_folders(root)
    return Git(root, git_folders).read_head() if git_folders else GitHead()
