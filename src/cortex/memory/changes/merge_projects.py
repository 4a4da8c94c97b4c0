"""Merging of two projects. The rows of the smaller project get the id of the larger one."""

from typing import Any

from cortex.db.connect import Tx, query_integer
from cortex.errors import TooLarge
from cortex.memory.changes import derived_data, facts
from cortex.memory.facts import change_versions
from cortex.memory.index import vector_store
from cortex.memory.projects import projects

# The maximum number of revisions that a merge may move.
JOINED_REVISIONS_MAX = 10_000


def join(tx: Tx, name: str, other: str) -> None:
    """Move everything in project `other` into project `name`, which frees the name `other`.

    Does nothing unless both exist. Raises TooLarge if neither is small enough to move in one transaction.
    """
    first = projects.find_number(tx, name)
    second = projects.find_number(tx, other)
    if first is None or second is None or first == second:
        return
    (size, source_id), (_, target_id) = sorted((_count_revisions(tx, number), number) for number in (first, second))
    if size > JOINED_REVISIONS_MAX:
        raise TooLarge(
            f"cannot merge {name!r} and {other!r}: each has more than {JOINED_REVISIONS_MAX:,} revisions",
            "choose another name: a search with `all_projects` (`--all-projects`) finds both",
        )
    rows: list[Any] = tx.execute("SELECT id FROM revision WHERE project_id = ? ORDER BY id", (source_id,)).fetchall()
    moved = [row_id for (row_id,) in rows]
    derived_data.move_revisions(tx, moved, lambda: _move(tx, moved, source_id, target_id))
    tx.execute("DELETE FROM project WHERE id = ?", (source_id,))
    tx.execute("UPDATE project SET name = ? WHERE id = ?", (name, target_id))
    change_versions.mark_changed(tx, (name,))


def _count_revisions(tx: Tx, project_id: int) -> int:
    return query_integer(tx, "SELECT count(*) FROM revision WHERE project_id = ?", (project_id,))


def _move(tx: Tx, moved: list[int], source_id: int, target_id: int) -> None:
    vector_store.move(tx, source_id, target_id)
    for row_id in moved:
        fields: Any = tx.execute(
            "SELECT type, key, thread, seq, content FROM revision WHERE id = ?", (row_id,)
        ).fetchone()
        tx.execute(
            "UPDATE revision SET project_id = ?, fingerprint = ? WHERE id = ?",
            (target_id, facts.compute_duplicate_key(target_id, *fields), row_id),
        )
    for table in ("fact", "import_run", "entry"):
        tx.execute(f"UPDATE {table} SET project_id = ? WHERE project_id = ?", (target_id, source_id))
