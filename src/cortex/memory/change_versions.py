"""Version stamps for the query cache. Two results with equal versions were read from the same content."""

from collections.abc import Iterable
from typing import Any, TypeAlias

import msgspec

from cortex.db.connect import Tx

# Holds the cache secret, the database-wide versions, and one version per project. Forgetting replaces the secret.
Versions: TypeAlias = tuple[Any, ...]

_PROJECT = "(SELECT id || ' ' || altered || ' ' || version FROM project WHERE name = ?)"
# A search of all projects depends on the entire database, so it uses the token that every commit changes.
_FILE = "(SELECT commit_token FROM file_state)"


def read_versions(tx: Tx, names: tuple[str, ...] | None) -> Versions:
    """Return the data versions that a search in these projects (None: all) depends on. Takes microseconds.

    The epoch changes when vectors or indexes are rebuilt. The head of the votes log changes with every event.
    """
    parts = _FILE if names is None else ", ".join([_PROJECT] * len(names)) or "0"
    row = tx.execute(
        f"SELECT l.secret, e.epoch, (SELECT head FROM vote_log), {parts} FROM answer_lock AS l, vector_epoch AS e",
        names or (),
    ).fetchone()
    assert row is not None, "answer_lock and vector_epoch have exactly one row each"
    return tuple(row)


def has_only_grown(before: Versions, current: Versions) -> bool:
    return len(before) == len(current) and all(map(_has_only_grown, before, current))


def _has_only_grown(before: Any, current: Any) -> bool:
    if before == current:
        return True
    return (
        isinstance(before, str) and isinstance(current, str) and before.rpartition(" ")[0] == current.rpartition(" ")[0]
    )


def mark_changed(tx: Tx, names: Iterable[str]) -> None:
    # Update one row at a time. A multi-row statement opens a savepoint, which makes FTS5 flush its buffer.
    for name in names:
        tx.execute("UPDATE project SET version = random(), altered = random() WHERE name = ?", (name,))


def mark_added(tx: Tx, names: Iterable[str]) -> None:
    for name in names:
        tx.execute("UPDATE project SET version = random() WHERE name = ?", (name,))


def mark_changed_by(tx: Tx, revision_ids: Iterable[int]) -> None:
    """Record that data derived from these revisions changed in a way that affects results."""
    mark_changed(tx, _list_projects(tx, revision_ids))


def mark_added_by(tx: Tx, revision_ids: Iterable[int]) -> None:
    mark_added(tx, _list_projects(tx, revision_ids))


def _list_projects(tx: Tx, revision_ids: Iterable[int]) -> list[str]:
    rows: list[Any] = tx.execute(
        "SELECT DISTINCT p.name FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
        " CROSS JOIN project AS p ON p.id = r.project_id",
        (msgspec.json.encode(list(revision_ids)).decode(),),
    ).fetchall()
    return [name for (name,) in rows]


def mark_forgotten(tx: Tx) -> None:
    """Invalidate cached results after a fact is forgotten: replace the cache secret and clear stored responses.

    This also covers requests in progress, because dispatch/idempotency.py never overwrites a cleared response.
    """
    tx.execute("UPDATE answer_lock SET secret = randomblob(32)")
    tx.execute("DELETE FROM asked_often")
    tx.execute("UPDATE repeat SET answer = x''")
