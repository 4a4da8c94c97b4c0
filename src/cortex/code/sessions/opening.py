"""Finding and locking the session that a job refers to, and checking who owns it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cortex.code.context import JobContext
from cortex.code.jobs import JobCaller
from cortex.code.model import CodeSession, WorkspaceRecord
from cortex.code.sessions import sides
from cortex.code.sessions.jobs import SessionJob
from cortex.code.sessions.results import SessionDetails
from cortex.code.storage import hold_lock
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.versions.model import StoredTree
from cortex.code.versions.store import MAIN_TREE_NAME, VirtualTree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.access import expand_folder, find_target, use_workspace
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.errors import Forbidden, Invalid, NotFound

_HINT = "use the API key or account that created it, or one with the admin scope"


@contextmanager
def lock_sessions(ctx: JobContext, record: WorkspaceRecord) -> Iterator[Workspace]:
    """Yield a workspace while preventing other processes from starting, merging or ending its sessions."""
    with use_workspace(ctx, record) as workspace, hold_lock(workspace.folder / "sessions.lock", ctx.progress):
        yield workspace


@contextmanager
def open_session(ctx: JobContext, job: SessionJob[Any]) -> Iterator[tuple[Workspace, CodeSession]]:
    place = find_target(ctx, job)
    with (lock_sessions if job.writes else use_workspace)(ctx, place.record) as workspace:
        session = choose_session(ctx, workspace, job.session, place.root)
        if session is None:
            names = name_some([other.name for other in session_rows.list_sessions(workspace.work_db, "open", 3)])
            hint = f"name one, such as {names}" if names else "start one with `cortex session start`"
            raise NotFound(
                "this folder does not belong to a session", f"{hint}, or adopt a worktree with `session start --adopt`"
            )
        yield workspace, session


def choose_session(ctx: JobContext, workspace: Workspace, name: str | None, root: Path | None) -> CodeSession | None:
    """Return the named session, or else the caller's: that of its worktree, or its only one in the main checkout."""
    if name is not None:
        session = session_rows.find_session(workspace.work_db, name) or session_rows.find_by_folder(
            workspace.work_db, name
        )
        if session is None:
            raise NotFound(f"{workspace.record.name} has no session {name}", "`cortex session list` shows them")
        return session
    if root not in {None, workspace.trees.root}:
        return session_rows.find_by_folder(workspace.work_db, str(root))
    own = session_rows.list_sessions(workspace.work_db, "open", 2, agent=ctx.caller.actor)
    return own[0] if len(own) == 1 else None


def open_named_target(ctx: JobContext, workspace: Workspace, name: str) -> Tree:
    if ctx.caller.folder and name.startswith((".", "~", "/")):
        name = str(expand_folder(name, Path(ctx.caller.folder)))
    session = session_rows.find_session(workspace.work_db, name)
    if session and not session.ended_at:
        tree = sides.open_own_tree(workspace, session)
    else:
        tree = workspace.tree(None if name == MAIN_TREE_NAME else name)
        workspace.refresh(tree, ctx.progress)
    if not is_writable(tree):
        hint = "`cortex flush run` commits a session to a branch that is not checked out"
        raise Invalid(f"{name} is neither a worktree nor a virtual tree", hint)
    return tree


def is_writable(tree: Tree) -> bool:
    return tree.root is not None or (isinstance(tree, VirtualTree) and tree.row.kind == "virtual")


def describe_session(workspace: Workspace, session: CodeSession, notes: list[str]) -> SessionDetails:
    return SessionDetails(
        workspace=workspace.record.name,
        session=session_rows.read_again(workspace.work_db, session),
        merges=session_rows.list_merges(workspace.work_db, session),
        notes=notes,
    )


# Ownership of sessions and named trees. It is based on the API key, since a caller can choose any agent name.


def save_session_owner(tx: Tx, caller: JobCaller, session: CodeSession) -> None:
    if caller.api_key:
        tx.execute("INSERT INTO session_owner VALUES (?, ?)", (session.id, caller.api_key))


def save_tree_owner(tx: Tx, caller: JobCaller, tree: StoredTree) -> None:
    if caller.api_key:
        tx.execute("INSERT INTO tree_owner VALUES (?, ?)", (tree.id, caller.api_key))


def may_end(db: Tx, caller: JobCaller, session: CodeSession) -> bool:
    api_key = db.execute("SELECT api_key FROM session_owner WHERE session = ?", (session.id,)).get
    return _is_owner_or_admin(caller, api_key, session.agent) or was_merged_completely(db, session)


def require_session_owner(db: Tx, caller: JobCaller, session: CodeSession, action: str) -> None:
    """Raise Forbidden unless the caller may end a session. `action` completes "cannot ..."."""
    if not may_end(db, caller, session):
        raise Forbidden(f"cannot {action}: the session {session.name} does not belong to you", _HINT)


def require_tree_owner(db: Tx, caller: JobCaller, tree: StoredTree) -> None:
    api_key = db.execute("SELECT api_key FROM tree_owner WHERE tree = ?", (tree.id,)).get
    if not _is_owner_or_admin(caller, api_key, tree.author):
        raise Forbidden(f"cannot drop {tree.name}: it does not belong to you", _HINT)


def was_merged_completely(db: Tx, session: CodeSession) -> bool:
    """Check whether a session merged without conflict resolutions or overwrites. Either may have dropped lines."""
    merges = session_rows.list_merges(db, session)
    return session.state == "merged" and not any(merge.decisions or merge.overwritten for merge in merges)


def _is_owner_or_admin(caller: JobCaller, api_key: str | None, agent: str | None) -> bool:
    """Check ownership. An API key bound to an agent owns all of that agent's work, so that keys can be rotated."""
    return caller.is_admin or api_key == caller.api_key or (agent is not None and agent == caller.key_agent)
