"""SQL for the session tables of the workspace database."""

import json
from collections.abc import Collection, Iterable
from typing import Any

import msgspec
from msgspec.structs import asdict, astuple, replace

from cortex.base import times
from cortex.code.model import CodeSession, ConflictResolution, SessionMergeRecord
from cortex.code.trees.tree import Tree
from cortex.code.versions.store import VirtualTree
from cortex.db.connect import Tx, query_integer

_FIELDS = CodeSession.__struct_fields__
_STATE = "iif(ended_at IS NULL AND expires_at <= :now, 'expired', state)"
_COLUMNS = ", ".join(_STATE if name == "state" else name for name in _FIELDS)
_HAS_STATE = f":state IN ('all', {_STATE}, iif(ended_at IS NULL, 'open', 'ended'))"
_INSERT = f"INSERT INTO session VALUES (NULL, {', '.join(f':{name}' for name in _FIELDS[1:])}, :tree) RETURNING id"
# If no path is given, only this many of the latest versions are searched for active sessions.
_RECENT_VERSIONS_MAX = 5_000
_WORKTREE_MERGES_MAX = 20


def find_session(db: Tx, name: str) -> CodeSession | None:
    sessions = _select(db, "name = :name", name=name) or _select(db, "id = :name", name=name)
    return sessions[0] if sessions else None


def find_by_id(db: Tx, session_id: str) -> CodeSession | None:
    return next(iter(_select(db, "id = :id", id=session_id)), None)


def read_again(db: Tx, session: CodeSession) -> CodeSession:
    return next(iter(_select(db, "id = :id", id=session.id)), session)


def find_by_folder(db: Tx, folder: str) -> CodeSession | None:
    return next(iter(_select(db, "folder = :folder", 1, folder=folder)), None)


def find_by_tree(db: Tx, tree: Tree) -> CodeSession | None:
    """Return the session that a tree belongs to. An adopted worktree is released when its session ends."""
    if isinstance(tree, VirtualTree):
        return next(iter(_select(db, "tree = :tree", tree=tree.row.id)), None)
    session = find_by_folder(db, str(tree.root)) if tree.root else None
    return None if session and session.kind == "adopted" and session.ended_at else session


def list_sessions(db: Tx, state: str, limit: int = -1, offset: int = 0, agent: str | None = None) -> list[CodeSession]:
    """Return the sessions in a state, newest first. The state may also be `open`, `ended` or `all`."""
    return _select(db, f"{_HAS_STATE} AND agent = coalesce(:agent, agent)", limit, offset, state=state, agent=agent)


def count_sessions(db: Tx, state: str) -> int:
    return int(db.execute(f"SELECT count(*) FROM session WHERE {_HAS_STATE}", {"state": state, "now": times.now()}).get)


def list_following_folders(db: Tx, target: str) -> list[CodeSession]:
    condition = "folder NOT NULL AND isolation = 'read_committed' AND ended_at IS NULL AND expires_at > :now"
    return _select(db, f"{condition} AND target = :target", target=target)


def list_virtual_writers(db: Tx, paths: Collection[str] | None, limit: int) -> list[CodeSession]:
    """Return the running virtual sessions that most recently wrote one of these paths, or any path if None."""
    written = "version.id > (SELECT max(id) FROM version) - :recent"
    if paths is not None:
        written = "path IN (SELECT value FROM json_each(:paths))"
    writers = (
        f"SELECT session.id FROM version CROSS JOIN session USING (tree) WHERE {written}"
        " AND ended_at IS NULL AND expires_at > :now GROUP BY session.id ORDER BY max(version.id) DESC LIMIT :limit"
    )
    return _select(db, f"id IN ({writers})", limit, paths=json.dumps([*(paths or ())]), recent=_RECENT_VERSIONS_MAX)


def read_next_id(db: Tx) -> int:
    return query_integer(db, "SELECT coalesce(max(seq), 0) + 1 FROM sqlite_sequence WHERE name = 'session'")


def insert_session(tx: Tx, session: CodeSession, tree: int | None = None) -> CodeSession:
    values = asdict(session) | {"write": json.dumps(session.write), "read": json.dumps(session.read), "tree": tree}
    return replace(session, id=tx.execute(_INSERT, values).get)


def update_session(tx: Tx, session: CodeSession, **columns: str | None) -> CodeSession:
    assignments = ", ".join(f"{name} = ?" for name in columns)
    tx.execute(f"UPDATE session SET {assignments} WHERE id = ?", (*columns.values(), session.id))
    return read_again(tx, session)


def delete_session(tx: Tx, session: CodeSession) -> None:
    tx.execute("DELETE FROM session WHERE id = ?", (session.id,))


def retire_name(tx: Tx, session: CodeSession) -> None:
    """Free an ended session's name by appending `.ID`. This cannot clash, since chosen names have no dots."""
    names = f"{session.name}.{session.id}", session.name
    tx.execute("UPDATE session SET name = ? WHERE name = ?", names)
    if session.kind == "virtual":
        tx.execute("UPDATE tree SET name = ? WHERE name = ?", names)
        tx.execute("UPDATE session SET target = ? WHERE target = ?", names)


def list_reads(db: Tx, session: CodeSession) -> dict[str, bool]:
    """Map each path that a session read to whether an update has changed it since."""
    rows = db.execute("SELECT path, outdated FROM session_read WHERE session = ?", (session.id,))
    return {path: bool(outdated) for path, outdated in rows}


def save_reads(tx: Tx, session: CodeSession, paths: Iterable[str], *, outdated: bool) -> None:
    values = [(session.id, path, outdated) for path in paths]
    tx.executemany("INSERT OR REPLACE INTO session_read VALUES (?, ?, ?)", values)


def list_resolutions(db: Tx, session: CodeSession) -> list[ConflictResolution]:
    rows = db.execute("SELECT * FROM session_resolution WHERE session = ?", (session.id,))
    return [ConflictResolution(*row[1:]) for row in rows]


def save_resolution(tx: Tx, session: CodeSession, resolution: ConflictResolution) -> None:
    values = (session.id, *astuple(resolution))
    tx.execute("INSERT OR REPLACE INTO session_resolution VALUES (?, ?, ?, ?, ?, ?)", values)


def clear_merge_state(tx: Tx, session: CodeSession) -> None:
    tx.execute("DELETE FROM session_read WHERE session = ?", (session.id,))
    tx.execute("DELETE FROM session_resolution WHERE session = ?", (session.id,))


def list_merges(db: Tx, session: CodeSession) -> list[SessionMergeRecord]:
    rows = db.execute("SELECT record FROM session_merge WHERE session = ? ORDER BY id", (session.id,))
    return [msgspec.json.decode(record, type=SessionMergeRecord) for (record,) in rows]


def list_worktree_merges(db: Tx, folder: str | None, branch: str | None) -> list[SessionMergeRecord]:
    """Return the latest merges of all the sessions of a worktree, newest first. Without a folder, go by its branch."""
    sessions = f"SELECT id FROM session WHERE {'folder' if folder else 'branch'} = ?"
    query = f"SELECT record FROM session_merge WHERE session IN ({sessions}) ORDER BY id DESC LIMIT ?"
    rows = db.execute(query, (folder or branch, _WORKTREE_MERGES_MAX))
    return [msgspec.json.decode(record, type=SessionMergeRecord) for (record,) in rows]


def insert_merge(tx: Tx, session: CodeSession, record: SessionMergeRecord) -> None:
    tx.execute("INSERT INTO session_merge VALUES (NULL, ?, ?)", (session.id, msgspec.json.encode(record)))


def _select(db: Tx, condition: str, limit: int = -1, offset: int = 0, **values: Any) -> list[CodeSession]:
    rows = db.execute(
        f"SELECT {_COLUMNS} FROM session WHERE {condition} ORDER BY id DESC LIMIT :limit OFFSET :offset",
        {"now": times.now(), "limit": limit, "offset": offset, **values},
    )
    named = (dict(zip(_FIELDS, row, strict=True)) for row in rows)
    return [CodeSession(**row | {name: json.loads(row[name]) for name in ("write", "read")}) for row in named]
