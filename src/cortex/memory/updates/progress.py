"""Tracking of the facts to link: queued rows, facts from before an upgrade, and cross-database comparisons."""

from typing import Any, NamedTuple

from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.updates import tables
from cortex.memory.updates.tables import BACKLOG, FRESH, LINKABLE

# A backlog up to this size is small, and takes about a second to process.
SMALL_BACKLOG = 1_000
# After an upgrade, one transaction checks this many rows for status reports, or queues this many for linking.
UPGRADE_ROWS = 2_000
# Search this many queued rows to find rows of the same project.
_LOOKED_AT = 4_000
_KEPT_FRESH = 16

_IS_EMBEDDED = f"NOT EXISTS (SELECT 1 FROM pending WHERE task = {PASSAGE} AND revision_id = r.id)"
_IS_READY = f"iif({LINKABLE}, {_IS_EMBEDDED}, 1)"
_IS_STRAY = f"NOT EXISTS (SELECT 1 FROM revision AS r WHERE r.id = revision_id AND {LINKABLE})"


class Waiting(NamedTuple):
    """The numbers of waiting facts. Queue counts stop just above SMALL_BACKLOG."""

    fresh: int
    backlog: int

    def list_tasks(self, *, large: bool) -> list[int]:
        """Return the tasks that have rows. A large backlog is included only if `large` is true."""
        return [FRESH] * bool(self.fresh) + [BACKLOG] * bool(self.backlog and (large or self.backlog <= SMALL_BACKLOG))


def count_waiting(tx: Tx) -> Waiting:
    """Count the waiting facts. Links that follow older rules count as one fresh fact. Takes microseconds."""
    count = f"(SELECT count(*) FROM (SELECT 1 FROM link_queue WHERE task = ? LIMIT {SMALL_BACKLOG + 1}))"
    value = "ifnull((SELECT value FROM link_progress WHERE name = '{}'), 0)"
    in_range = f"max(0, {value.format('unlinked_up_to')} - {value.format('unlinked_after')})"
    row: Any = tx.execute(f"SELECT {count} + {tables.HAS_OLD_LINKS}, {count} + {in_range}", (FRESH, BACKLOG)).fetchone()
    return Waiting(*row)


def has_waiting_in(tx: Tx, project: str) -> bool:
    """Check whether one of a project's latest revisions is waiting. The cost does not depend on other projects."""
    sql = (
        "SELECT 1 FROM (SELECT id FROM revision WHERE project_id = (SELECT id FROM project WHERE name = ?)"
        f" ORDER BY id DESC LIMIT {tables.BULK_FACTS}) AS r CROSS JOIN link_queue AS w ON w.revision_id = r.id"
        f" WHERE w.task IN ({FRESH}, {BACKLOG}) AND EXISTS (SELECT 1 FROM link_queue)"
    )
    return query_value(tx, sql, (project,)) is not None


def choose_rows(tx: Tx, task: int, limit: int, *, embedded: bool) -> list[int]:
    """Return the last waiting row and earlier rows of its project. With `embedded`, return only rows with vectors."""
    rows: list[Any] = tx.execute(
        "SELECT r.id, r.project_id FROM (SELECT revision_id FROM link_queue WHERE task = ? ORDER BY revision_id DESC"
        f" LIMIT {_LOOKED_AT}) AS w CROSS JOIN revision AS r ON r.id = w.revision_id"
        f" WHERE {LINKABLE} AND {_IS_EMBEDDED if embedded else 1}",
        (task,),
    ).fetchall()
    return [row_id for row_id, project in rows if len(rows) <= limit or project == rows[0][1]][:limit]


def postpone_fresh(tx: Tx) -> None:
    """Move all but the latest fresh rows to the backlog. This is needed after a large bulk load or sync."""
    last = query_value(
        tx, f"SELECT revision_id FROM link_queue WHERE task = {FRESH} ORDER BY 1 DESC LIMIT 1 OFFSET {_KEPT_FRESH}"
    )
    older = f"FROM link_queue WHERE task = {FRESH} AND revision_id <= ?"
    tx.execute(f"INSERT OR IGNORE INTO link_queue SELECT {BACKLOG}, revision_id {older}", (last,))
    tx.execute(f"DELETE {older}", (last,))


def has_stray_rows(tx: Tx, task: int) -> bool:
    """Check whether the last queued row has no current revision. It would wait forever. Tampering can cause this."""
    last = "SELECT max(revision_id) AS revision_id FROM link_queue WHERE task = ?"
    return query_value(tx, f"SELECT revision_id FROM ({last}) WHERE {_IS_STRAY}", (task,)) is not None


def delete_stray_rows(tx: Tx) -> None:
    tx.execute(f"DELETE FROM link_queue WHERE task IN ({FRESH}, {BACKLOG}) AND {_IS_STRAY}")


def needs_upgrade_step(tx: Tx) -> bool:
    """Check whether facts from before an upgrade still need a status check, or the next batch needs queueing."""
    is_idle = query_value(tx, "SELECT 1 FROM link_queue WHERE task = ?", (BACKLOG,)) is None
    return _read(tx, "unread_up_to") is not None or (is_idle and _read(tx, "unlinked_up_to") is not None)


def take_upgrade_step(tx: Tx) -> None:
    """Flag the traits of one batch of pre-upgrade facts, latest first. Once all are done, queue one batch."""
    name = "unread_up_to" if _read(tx, "unread_up_to") is not None else "unlinked_up_to"
    last = _read(tx, name) or 0
    first = (_read(tx, "unlinked_after") or 0) if name == "unlinked_up_to" else 0
    after = max(first, last - UPGRADE_ROWS)
    if name == "unread_up_to":
        tables.mark_traits(tx, after, last)
        tx.execute("UPDATE project SET version = random(), altered = random()")
    else:
        tables.queue_again(tx, list(range(after + 1, last + 1)))
    _write(tx, name, after if after > first else None)


class Crossing(NamedTuple):
    """Each database's next rows to compare with the other database, and the cursors to store afterwards."""

    rows: tuple[list[int], list[int]]
    positions: dict[str, Any]


def choose_crossing(shared: Tx, private: Tx, model: str, limit: int, *, embedded: bool) -> Crossing:
    """Choose the next rows after each database's cursor. The private database stores both cursors."""
    newest = query_integer(shared, "SELECT ifnull(max(id), 0) FROM revision")
    starts = [_find_position(tx, _read(private, name)) for tx, name in ((shared, "shared"), (private, "private"))]
    positions: dict[str, Any] = {}
    compared_by = _read(private, "compared_by")
    has_new_model = compared_by != model and (embedded or compared_by is None)
    # Compare all private facts again instead. That finds the same links, and there are far fewer private facts.
    if has_new_model or newest - starts[0] > SMALL_BACKLOG:
        starts = [newest, 0]
        positions = {"private": None}
        positions["shared"] = _make_position(shared, starts[0])
    if compared_by != model:
        positions["compared_by"] = model
    rows: tuple[list[int], list[int]] = [], []
    for tx, name, start, chosen in zip((shared, private), ("shared", "private"), starts, rows, strict=True):
        following: Any = tx.execute(
            f"SELECT r.id, {_IS_READY if embedded else 1} FROM revision AS r WHERE r.id > ? ORDER BY r.id LIMIT ?",
            (start, limit),
        ).fetchall()
        for row_id, is_ready in following:
            if not is_ready:
                break
            chosen.append(row_id)
        if chosen:
            positions[name] = _make_position(tx, chosen[-1])
    return Crossing(rows, positions)


def is_behind(private: Tx, shared: Tx) -> bool:
    """Check whether either database has revisions that were not compared with the other."""
    return any(list_latest_uncrossed(shared, private))


def list_latest_uncrossed(shared: Tx, private: Tx) -> tuple[list[int], list[int]]:
    """Return the last row of each database, if it is after that database's cursor."""

    def list_latest(tx: Tx, name: str) -> list[int]:
        newest = query_integer(tx, "SELECT ifnull(max(id), 0) FROM revision")
        return [newest] if newest > _find_position(tx, _read(private, name)) else []

    return list_latest(shared, "shared"), list_latest(private, "private")


def store_positions(tx: Tx, positions: dict[str, Any]) -> None:
    for name, position in positions.items():
        _write(tx, name, position)


def _make_position(tx: Tx, row_id: int) -> Any:
    return query_value(tx, "SELECT id || ' ' || rev FROM revision WHERE id <= ? ORDER BY id DESC LIMIT 1", (row_id,))


def _find_position(tx: Tx, position: str | None) -> int:
    """Return a cursor's row. If its id was reused after a forget or restore, return the last row that is not newer."""
    row_id, _, rev = (position or "0").partition(" ")
    query = "SELECT ifnull((SELECT id FROM revision WHERE id <= ? AND +rev <= ? ORDER BY id DESC LIMIT 1), 0)"
    return query_integer(tx, query, (int(row_id), rev))


def _read(tx: Tx, name: str) -> Any:
    return query_value(tx, "SELECT value FROM link_progress WHERE name = ?", (name,))


def _write(tx: Tx, name: str, position: Any) -> None:
    tx.execute("DELETE FROM link_progress WHERE name = ?", (name,))
    if position is not None:
        tx.execute("INSERT INTO link_progress VALUES (?, ?)", (name, position))
