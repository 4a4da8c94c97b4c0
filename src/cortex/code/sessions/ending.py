"""Ending a session, and removing its folder when nothing would be lost."""

import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal

from cortex.base import times
from cortex.base.quoting import format_label
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.base.system.folder_users import find_folder_user
from cortex.base.system.temporary_folders import remove_abandoned_folders
from cortex.code.context import JobContext
from cortex.code.jobs import JobCaller
from cortex.code.journal import branch_moves
from cortex.code.locks import leases
from cortex.code.model import CodeSession, WorkspaceRecord
from cortex.code.sessions import folders, history, opening, sides
from cortex.code.sessions.folders import run_folder_script
from cortex.code.sessions.history import find_shared_commit
from cortex.code.sessions.jobs import AbandonSession, CleanSessions
from cortex.code.sessions.relinking import relink_worktree
from cortex.code.sessions.results import SessionCleanup, SessionDetails
from cortex.code.sessions.selection import is_copy_of_target
from cortex.code.sessions.submodules import find_changed_submodules
from cortex.code.sessions.undone_work import find_shared_edits
from cortex.code.sessions.unfinished import find_unfinished_command
from cortex.code.storage import LockBusy, hold_lock, transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.origins import FolderOrigin
from cortex.code.versions import rows as tree_rows
from cortex.code.versions.rows import delete_tree
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.access import find_target, use_workspace
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound, Unavailable
from cortex.git.git_layout import find_git_folders, real_path
from cortex.git.program import Git, GitHead

_ENDINGS_NAME = "endings"

DONE_NOTE = "It is done: its commits were merged elsewhere, and it has no later work. `cortex session clean` ends it."


def abandon_session(ctx: JobContext, job: AbandonSession) -> SessionDetails:
    with opening.open_session(ctx, job) as (workspace, chosen):
        session_guards.require_open(chosen)
        opening.require_session_owner(workspace.work_db, ctx.caller, chosen, "abandon it")
        session = _abandon(workspace, chosen)
        record = workspace.record
    notes = release_folder(ctx, record, session)
    tree = sides.name_snapshot(session, "last") if session.folder else session.name
    notes.append(
        f"Its files stay readable as the tree {tree}, and `cortex session diff {session.name}` shows its work."
    )
    with opening.lock_sessions(ctx, record) as workspace:
        return opening.describe_session(workspace, session, notes)


def clean_sessions(ctx: JobContext, job: CleanSessions) -> SessionCleanup:
    """End finished sessions, retry removing folders and branches, and delete old sessions if requested."""
    record = find_target(ctx, job).record
    notes = []
    finish_interrupted(ctx, record)
    done = _end_done_sessions(ctx, record)
    with opening.lock_sessions(ctx, record) as workspace:
        expired = session_rows.list_sessions(workspace.work_db, "expired") if job.expired else []
        ended = session_rows.list_sessions(workspace.work_db, "ended")
        refused = [one.name for one in expired if not opening.may_end(workspace.work_db, ctx.caller, one)]
    expired = [session for session in expired if session.name not in refused]
    left = [session for session in ended if _has_own_folder(session)]
    candidates = [str(session.folder) for session in (*expired, *left) if _has_own_folder(session)]
    for listed in expired:  # one at a time, so that other jobs can run and open trees are closed
        with opening.lock_sessions(ctx, record) as workspace:
            session = session_rows.read_again(workspace.work_db, listed)
            if session.state != "expired":
                continue
            if FolderOrigin(workspace.folder, session.id).is_elsewhere():
                notes.append(f"Skipped {session.name}, whose folder is in another container.")
                continue
            session = _abandon(workspace, session)
        notes += [f"Abandoned {session.name}.", *release_folder(ctx, record, session)]
    with use_workspace(ctx, record) as workspace:
        with_branch = _select_with_branch(workspace, ended)
    for session in ended:
        if session in done:
            notes += [f"Ended {session.name}, which was merged elsewhere.", *release_folder(ctx, record, session)]
            continue
        notes += _remove_folder(ctx, record, session) if session in left else []
        notes += _release_branch(ctx, record, session) if session in with_branch else []
    removed = sorted({one for one in candidates if not os.path.lexists(one)})
    deleted = 0
    if job.older_than_days is not None:
        with opening.lock_sessions(ctx, record) as workspace, transaction(workspace.work_db) as tx:
            deleted, retained = _delete_old_sessions(tx, ctx.caller, job.older_than_days, force=job.force)
            refused += [one.name for one in retained if job.force and not opening.may_end(tx, ctx.caller, one)]
        if names := [session.name for session in retained if session.name not in refused]:
            notes.append(f"Kept, since they may hold work that was not merged: {name_some(names)}.")
    if refused:
        notes.append(f"Skipped, since only their own API key or an admin may end them: {name_some(refused)}.")
    return SessionCleanup(removed=removed, notes=notes, deleted_sessions=deleted, refused=refused)


def end_session(
    workspace: Workspace, session: CodeSession, trees: sides.SessionSides, state: Literal["merged", "abandoned"]
) -> CodeSession:
    """Save the folder's last state, release the locks and mark the session as ended, in the caller's transaction."""
    if session.folder:
        sides.save_snapshot(workspace, session, "base", trees.base)
        sides.save_snapshot(workspace, session, "last", trees.tree)
    leases.release_tree(workspace.work_db, trees.tree.id)
    session_rows.clear_merge_state(workspace.work_db, session)
    return session_rows.update_session(workspace.work_db, session, state=state, ended_at=times.now())


def release_folder(ctx: JobContext, record: WorkspaceRecord, session: CodeSession) -> list[str]:
    """Run `teardown`, then remove the folder and branch that Cortex created. Do not hold the workspace lock."""
    notes = []
    if _has_own_folder(session):
        notes = run_folder_script(ctx, record, session, "teardown") + _remove_folder(ctx, record, session)
        notes += [] if _has_own_folder(session) else [f"Removed {session.folder}."]
    return notes + _release_branch(ctx, record, session)


@contextmanager
def lock_commits(ctx: JobContext, record: WorkspaceRecord) -> Iterator[None]:
    """Let one merge at a time create commits, since each would make the commits of the others obsolete."""
    folder = ctx.settings.folder / record.id
    with hold_lock(folder / branch_moves.SCRATCH_LOCK_NAME, ctx.progress):
        try:
            yield
        finally:
            branch_moves.remove_scratch(folder)


def remember_ending(workspace: Workspace, session: CodeSession) -> None:
    """Note that a merge with commits is about to end a session, in case its process is killed before the clean-up."""
    (workspace.folder / _ENDINGS_NAME).mkdir(exist_ok=True)
    (workspace.folder / _ENDINGS_NAME / str(session.id)).touch()


def forget_ending(ctx: JobContext, record: WorkspaceRecord, session: CodeSession) -> None:
    (ctx.settings.folder / record.id / _ENDINGS_NAME / str(session.id)).unlink(missing_ok=True)


def finish_interrupted(ctx: JobContext, record: WorkspaceRecord) -> None:
    """Remove the folders and branches that killed merges left. This runs `teardown`, so not every caller may do it."""
    remove_abandoned_folders()
    folder = ctx.settings.folder / record.id
    markers = list((folder / _ENDINGS_NAME).glob("*"))
    if not markers or not (ctx.caller.folder or ctx.caller.may_register):
        return
    with suppress(LockBusy), hold_lock(folder / branch_moves.SCRATCH_LOCK_NAME, deadline=0):
        for marker in markers:
            with use_workspace(ctx, record) as workspace:
                session = session_rows.find_by_id(workspace.work_db, marker.name)
            if session and session.ended_at and marker.exists():
                release_folder(ctx, record, session)
            marker.unlink(missing_ok=True)


def is_done(workspace: Workspace, session: CodeSession) -> bool:
    """Check whether a session was merged elsewhere. One that Cortex merged last was kept open on purpose."""
    if not _is_session_done(workspace, session):
        return False
    merged = {merge.merged_commit for merge in session_rows.list_merges(workspace.work_db, session)} - {None}
    return not merged or sides.open_own_tree(workspace, session).head.commit not in merged


def _end_done_sessions(ctx: JobContext, record: WorkspaceRecord) -> list[CodeSession]:
    with use_workspace(ctx, record) as workspace:
        listed = [one for one in session_rows.list_sessions(workspace.work_db, "open") if one.folder]
    ended = []
    for candidate in listed:
        with opening.lock_sessions(ctx, record) as workspace:
            session = session_rows.read_again(workspace.work_db, candidate)
            if opening.may_end(workspace.work_db, ctx.caller, session) and is_done(workspace, session):
                trees = sides.open_sides(workspace, session)
                with transaction(workspace.work_db):
                    ended.append(end_session(workspace, session, trees, "merged"))
    return ended


def _release_branch(ctx: JobContext, record: WorkspaceRecord, session: CodeSession) -> list[str]:
    if not session.branch:
        return []
    with opening.lock_sessions(ctx, record) as workspace:
        return release_branch(workspace, session_rows.read_again(workspace.work_db, session))


def _abandon(workspace: Workspace, session: CodeSession) -> CodeSession:
    trees = sides.open_sides(workspace, session)
    with transaction(workspace.work_db):
        return end_session(workspace, session, trees, "abandoned")


def _delete_old_sessions(tx: Tx, caller: JobCaller, days: int, *, force: bool) -> tuple[int, list[CodeSession]]:
    """Delete old ended sessions with their stored trees. Return the number deleted, and the old ones that remain."""
    latest_end = times.add_seconds(times.now(), seconds=-days * 86_400)
    deleted = 0
    retained = []
    for session in session_rows.list_sessions(tx, "ended"):
        if str(session.ended_at) > latest_end:
            continue
        may_delete = opening.may_end(tx, caller, session) if force else opening.was_merged_completely(tx, session)
        if _has_own_folder(session) or not may_delete:
            retained.append(session)
            continue
        session_rows.delete_session(tx, session)
        delete_tree(tx, sides.name_snapshot(session, "base"))
        delete_tree(tx, sides.name_snapshot(session, "delivered"))
        tx.execute("DELETE FROM tree WHERE name GLOB ?", (f"{sides.name_snapshot(session, 'dropped')}/*",))
        delete_tree(tx, session.name if session.kind == "virtual" else sides.name_snapshot(session, "last"))
        deleted += 1
    return deleted, retained


def _has_own_folder(session: CodeSession) -> bool:
    return session.kind == "folder" and session.folder is not None and os.path.lexists(session.folder)


def _remove_folder(ctx: JobContext, record: WorkspaceRecord, session: CodeSession) -> list[str]:
    folder = Path(str(session.folder))
    with opening.lock_sessions(ctx, record) as workspace:
        git = workspace.trees.git
        latest = session_rows.find_by_folder(workspace.work_db, str(folder))
        if git is None or latest is None or latest.id != session.id:
            return []
        try:
            if reason := _find_obstacle(ctx, workspace, session, folder):
                return [f"{folder} was not removed: {reason}. `cortex session clean` tries again."]
            workspace.trees.close_tree(folder)  # this also ends the tree's git process
            if user := find_folder_user(folder):
                reason = f"process {user.pid} ({format_label(user.name)}) is working in it"
                return [f"{folder} was not removed: {reason}. `cortex session clean` tries again."]
            folders.remove_worktree(git, folder)
            session_rows.update_session(workspace.work_db, session, folder=None)
            FolderOrigin(workspace.folder, session.id).delete()
        except (Unavailable, OSError) as error:
            return [f"{folder} could not be cleaned up: {error}."]
    return []


def _find_obstacle(ctx: JobContext, workspace: Workspace, session: CodeSession, folder: Path) -> str | None:
    if ctx.caller.folder and real_path(Path(ctx.caller.folder)).is_relative_to(folder):
        return "you are working in it"
    tree = sides.open_worktree(workspace, folder)
    if tree is None and workspace.trees.git and relink_worktree(workspace.trees.git, folder):
        tree = sides.open_worktree(workspace, folder)
    if not isinstance(tree, DiskTree):
        return "it is no longer a worktree"
    return folders.find_reason_to_keep(workspace, session, tree, _find_merged_commit(workspace, session))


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


def _find_merged_commit(workspace: Workspace, session: CodeSession) -> str | None:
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


def _select_with_branch(workspace: Workspace, ended: Sequence[CodeSession]) -> list[CodeSession]:
    """Return the ended sessions whose branch still exists. If several had the same one, it belongs to the newest."""
    git = workspace.trees.git
    if git is None or not any(session.kind == "folder" for session in ended):
        return []
    existing = git.run("for-each-ref", "--format=%(refname:lstrip=2)", "refs/heads").splitlines()
    owners = {one.branch: one.id for one in reversed(session_rows.list_sessions(workspace.work_db, "all"))}
    return [one for one in ended if one.kind == "folder" and one.branch in existing and owners[one.branch] == one.id]


def _delete_branch(workspace: Workspace, git: Git, session: CodeSession, tip: str) -> bool:
    branch = str(session.branch)
    merged = _find_merged_commit(workspace, session)
    own = _open_git(Path(session.folder)) if session.folder else None
    is_checked_out = own is not None and own.read_head().branch == branch
    if merged is None or find_shared_commit(git, tip, merged) != tip:
        return not is_checked_out and _delete_merged_branch(workspace, session)
    if own and is_checked_out:  # the folder stays, as when the agent works in it
        own.run("-c", f"core.hooksPath={os.devnull}", "update-ref", "--no-deref", "HEAD", tip, tip, writing={})
    folders.delete_branch(git, branch)
    return git.find_commit(f"refs/heads/{branch}") is None


def _open_git(root: Path) -> Git | None:
    git_folders = find_git_folders(root)
    return Git(root, git_folders) if git_folders else None


def _is_session_done(workspace: Workspace, session: CodeSession) -> bool:
    """Check whether an open session made commits, all of which were merged elsewhere, and has no other work.

    Its files are scanned only if its commits were merged. A session that cannot be read is not done.
    """
    if session.folder and not session.ended_at:
        with suppress(Conflict, NotFound, Unavailable):
            return _were_commits_merged(workspace, session) and not _has_work_left(workspace, session)
    return False


def _delete_merged_branch(workspace: Workspace, session: CodeSession) -> bool:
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
