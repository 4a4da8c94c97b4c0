"""Ownership of sessions and named trees. It is based on the API key, since a caller can choose any agent name."""

from cortex.code.jobs import JobCaller
from cortex.code.model import CodeSession
from cortex.code.versions.model import StoredTree
from cortex.code.workspaces import session_rows
from cortex.db.connect import Tx
from cortex.errors import Forbidden

_HINT = "use the API key or account that created it, or one with the admin scope"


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
