"""Version stamps for the query cache. Two results with equal versions were read from the same content."""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from cortex.db.connect import Tx

# A result is computed again instead of being compared with more votes than this.
VOTES_CHECKED_MAX = 200
# Up to this many projects, reading the versions of all costs less than two separate reads.
FEW_PROJECTS_MAX = 32

# Holds the cache secret, the epoch, the size and head of the vote ledger, and one version per project. Forgetting
# replaces the secret.
type Versions = tuple[Any, ...]
_VOTES = slice(2, 4)

_READ = (
    "SELECT l.secret, e.epoch, ifnull(v.size, 0), v.head, {}"
    " FROM answer_lock AS l, vector_epoch AS e LEFT JOIN vote_log AS v"
)
_VERSION = "id || ' ' || altered || ' ' || version"
_PROJECT = f"(SELECT {_VERSION} FROM project WHERE name = ?)"
_READ_FEW = _READ.format(
    f"iif((SELECT max(id) FROM project) <= {FEW_PROJECTS_MAX},"
    f" (SELECT json_group_object(name, {_VERSION}) FROM project), 'null')"
)
# A search of all projects depends on the entire database, so it uses the token that every commit changes.
_FILE = "(SELECT commit_token FROM file_state)"
# True if the vote ledger continues from a size and head with only ballots on the facts of other projects.
_ARE_VOTES_ELSEWHERE = (
    "SELECT (SELECT hash FROM vote_ledger WHERE id = ?1) = ?2"
    " AND NOT EXISTS (SELECT 1 FROM vote_ledger AS l WHERE l.id > ?1 AND (l.kind <> 'vote' OR"
    " (SELECT p.name FROM fact AS f CROSS JOIN project AS p ON p.id = f.project_id WHERE f.id = l.fact_id)"
    " IN (SELECT value FROM json_each(?3))))"
)


def read_versions(tx: Tx, names: tuple[str, ...] | None) -> Versions:
    """Return the data versions that a search in these projects (None: all) depends on. Takes microseconds.

    The epoch changes when vectors or indexes are rebuilt. The head of the vote ledger changes with every event.
    """
    parts = _FILE if names is None else ", ".join([_PROJECT] * len(names)) or "0"
    row = tx.execute(_READ.format(parts), names or ()).fetchone()
    assert row is not None, "answer_lock and vector_epoch have exactly one row each"
    return tuple(row)


def read_all_versions(tx: Tx) -> tuple[Versions, Mapping[str, str] | None]:
    """Return the versions that all projects share, and each project's own by name unless there are many projects."""
    row = tx.execute(_READ_FEW).get
    return row[:-1], msgspec.json.decode(row[-1])


def has_new_votes(before: Versions, current: Versions) -> bool:
    return before[_VOTES] != current[_VOTES]


def copy_votes(before: Versions, current: Versions) -> Versions:
    """Return the versions `before` with the current state of the vote ledger."""
    return (*before[: _VOTES.start], *current[_VOTES], *before[_VOTES.stop :])


def are_votes_elsewhere(tx: Tx, names: tuple[str, ...], before: Versions, current: Versions) -> bool:
    """Check whether the vote ledger has gained only ballots that cannot change a result from these projects.

    A ballot changes only its own fact's tally. Any other event, such as a change of trust, may affect every project.
    """
    if not 0 < current[_VOTES.start] - before[_VOTES.start] <= VOTES_CHECKED_MAX:
        return False
    bindings = (*before[_VOTES], msgspec.json.encode(names).decode())
    with tx:  # one snapshot
        are_elsewhere = read_versions(tx, names) == current and tx.execute(_ARE_VOTES_ELSEWHERE, bindings).get
    return bool(are_elsewhere)


def has_only_grown(before: Versions, current: Versions) -> bool:
    start = _VOTES.stop
    if len(before) != len(current) or before[:start] != current[:start]:
        return False
    return all(map(_has_only_grown, before[start:], current[start:], strict=False))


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


def mark_all_changed(tx: Tx) -> None:
    tx.execute("UPDATE project SET version = random(), altered = random()")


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
