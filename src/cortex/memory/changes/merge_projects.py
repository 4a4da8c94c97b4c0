"""Two projects become one: the facts of the smaller get the number of the other, in all that bears it."""

from typing import Any

from cortex.db.connect import Tx, integer
from cortex.errors import TooLarge
from cortex.memory import change_versions, projects
from cortex.memory.changes import derived_data, facts
from cortex.retrieval.index import vector_store

# What may move when two projects become one.
JOINED_REVISIONS_MAX = 10_000


def join(tx: Tx, name: str, other: str) -> None:
    """Let everything of project `other` be in project `name`; the name `other` is free then.

    Nothing happens where there are not two. Raises TooLarge where neither is small enough for one transaction.
    """
    one, two = projects.find_number(tx, name), projects.find_number(tx, other)
    if one is None or two is None or one == two:
        return
    (size, emptied), (_, kept) = sorted((_revisions(tx, number), number) for number in (one, two))
    if size > JOINED_REVISIONS_MAX:
        raise TooLarge(
            f"{name!r} and {other!r} have more than {JOINED_REVISIONS_MAX:,} revisions each",
            "choose another name: a search with `all_projects` (`--all-projects`) finds both",
        )
    rows: list[Any] = tx.execute("SELECT id FROM revision WHERE project_id = ? ORDER BY id", (emptied,)).fetchall()
    moved = [row_id for (row_id,) in rows]
    derived_data.move_revisions(tx, moved, lambda: _move(tx, moved, emptied, kept))
    tx.execute("DELETE FROM project WHERE id = ?", (emptied,))
    tx.execute("UPDATE project SET name = ? WHERE id = ?", (name, kept))
    change_versions.mark_changed(tx, (name,))


def _revisions(tx: Tx, project_id: int) -> int:
    return integer(tx, "SELECT count(*) FROM revision WHERE project_id = ?", (project_id,))


def _move(tx: Tx, moved: list[int], emptied: int, kept: int) -> None:
    vector_store.move(tx, emptied, kept)
    for row_id in moved:
        said: Any = tx.execute(
            "SELECT type, key, thread, seq, content FROM revision WHERE id = ?", (row_id,)
        ).fetchone()
        tx.execute(
            "UPDATE revision SET project_id = ?, fingerprint = ? WHERE id = ?",
            (kept, facts.duplicate_key(kept, *said), row_id),
        )
    for table in ("fact", "import_run"):
        tx.execute(f"UPDATE {table} SET project_id = ? WHERE project_id = ?", (kept, emptied))
