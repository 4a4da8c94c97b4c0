"""Dialogue windows: each current turn together with the turns before and after it in its thread.

A turn often makes sense only with its neighbours ("Yes, the blue one"). Turns are therefore indexed both alone and as
windows, and the result lists are fused. A window belongs to its middle turn, and changes when a neighbour is added,
revised or removed.
"""

from collections.abc import Sequence
from typing import Any

from cortex.db.connect import Tx, query_value
from cortex.memory.application_data import MESSAGE_TYPE
from cortex.retrieval.index import full_text, vector_store
from cortex.retrieval.index.vector_store import WINDOW

WINDOW_TURN_CHARS_MAX = 8_000
WINDOW_SIDE_EMBEDDED_CHARS = 600
# A longer chat message makes sense alone. Its window would be embedded again when the next message arrives, and would
# mostly repeat its first passage.
WINDOW_MESSAGE_CHARS_MAX = 600
_IS_SHORT = f"length(content) <= iif(type = '{MESSAGE_TYPE}', {WINDOW_MESSAGE_CHARS_MAX}, {WINDOW_TURN_CHARS_MAX})"

_ALL_WINDOWS = (
    "SELECT id, before_id, after_id FROM (SELECT id, lag(id) OVER turns AS before_id, lead(id) OVER turns"
    f" AS after_id, {_IS_SHORT} AS is_short FROM revision WHERE retired_at IS NULL AND thread IS NOT NULL"
    " AND seq IS NOT NULL WINDOW turns AS (PARTITION BY project_id, thread ORDER BY seq, rev))"
    " WHERE coalesce(before_id, after_id) IS NOT NULL AND is_short"
)
EMBED = 2  # the task number in the table `pending`


def add_turn(tx: Tx, row_id: int) -> None:
    add_turns(tx, [row_id])


def add_turns(tx: Tx, row_ids: Sequence[int]) -> None:
    changed: set[int] = set()
    for row_id in row_ids:
        if (turn := _read_turn(tx, row_id)) is not None:
            changed.update((row_id, *_list_neighbours(tx, turn)))
    for row_id in changed:
        _update_window(tx, row_id)


def add_all(tx: Tx) -> None:
    """Create and index the windows of a database that has none. Their vectors are not queued."""
    tx.execute(f"INSERT INTO turn_window {_ALL_WINDOWS}")
    full_text.add_after(tx, 0, full_text.WINDOWS)


def remove_turn(tx: Tx, row_id: int) -> None:
    turn = _read_turn(tx, row_id)
    if turn is not None:
        _drop_window(tx, row_id)
        for turn_id in _list_neighbours(tx, turn):
            _update_window(tx, turn_id, without=row_id)


def detach_turns(tx: Tx, row_ids: Sequence[int]) -> None:
    """Take revisions out of their threads before deleting them. Singly, each would index its neighbour again."""
    turns = {row_id: turn for row_id in row_ids if (turn := _read_turn(tx, row_id)) is not None}
    neighbours = {neighbour for turn in turns.values() for neighbour in _list_neighbours(tx, turn)}
    for row_id in turns:
        _drop_window(tx, row_id)
    tx.executemany("UPDATE revision SET seq = NULL WHERE id = ?", [(row_id,) for row_id in turns])
    for row_id in sorted(neighbours.difference(turns)):
        _update_window(tx, row_id)


def list_adjacent(tx: Tx, fact_id: str) -> list[int]:
    """Return the turns before and after a current fact. Their windows contain its text."""
    sql = "SELECT project_id, thread, seq, rev FROM revision WHERE fact_id = ? AND +retired_at IS NULL"
    return [row_id for turn in tx.execute(sql, (fact_id,)).fetchall() for row_id in _list_neighbours(tx, turn)]


def has_window(tx: Tx, row_id: int) -> bool:
    return query_value(tx, "SELECT 1 FROM turn_window WHERE id = ?", (row_id,)) is not None


def rebuild(tx: Tx) -> None:
    """Rebuild all windows, keeping the rows that are already correct. The caller rebuilds the full-text index."""
    wanted: list[Any] = tx.execute(_ALL_WINDOWS).fetchall()
    stored: set[Any] = set(tx.execute("SELECT id, before_id, after_id FROM turn_window").fetchall())
    for row_id, _, _ in stored - set(wanted):
        tx.execute("DELETE FROM turn_window WHERE id = ?", (row_id,))
        tx.execute("DELETE FROM pending WHERE task = ? AND revision_id = ?", (EMBED, row_id))
        vector_store.remove(tx, row_id, WINDOW)
    for row in set(wanted) - stored:
        tx.execute("INSERT INTO turn_window VALUES (?, ?, ?)", row)
        tx.execute("INSERT OR IGNORE INTO pending VALUES (?, ?)", (EMBED, row[0]))


def read_window_text(tx: Tx, row_id: int) -> str | None:
    """Return a window's text for embedding: the turn plus the adjacent parts of its neighbours. None if deleted."""
    row = tx.execute(
        "SELECT b.content, r.content, a.content FROM turn_window AS w JOIN revision AS r ON r.id = w.id"
        " LEFT JOIN revision AS b ON b.id = w.before_id LEFT JOIN revision AS a ON a.id = w.after_id WHERE w.id = ?",
        (row_id,),
    ).fetchone()
    if row is None:
        return None
    before, middle, after = row
    side = WINDOW_SIDE_EMBEDDED_CHARS
    return "\n".join(part for part in ((before or "")[-side:], middle, (after or "")[:side]) if part)


def _read_turn(tx: Tx, row_id: int) -> tuple[Any, ...] | None:
    row = tx.execute("SELECT project_id, thread, seq, rev FROM revision WHERE id = ?", (row_id,)).fetchone()
    return None if row is None or row[1] is None or row[2] is None else tuple(row)


def _list_neighbours(tx: Tx, turn: tuple[Any, ...]) -> list[int]:
    return [row_id for row_id in _find_neighbours(tx, turn, None) if row_id is not None]


def _find_neighbours(tx: Tx, turn: tuple[Any, ...], without: int | None) -> tuple[int | None, int | None]:
    project_id, thread, seq, rev = turn
    row_ids: list[int | None] = []
    for sign, order in (("<", "DESC"), (">", "ASC")):
        row = tx.execute(
            "SELECT id FROM revision WHERE project_id = ? AND thread = ? AND seq IS NOT NULL AND retired_at IS NULL"
            f" AND (seq, rev) {sign} (?, ?) AND id IS NOT ? ORDER BY seq {order}, rev {order} LIMIT 1",
            (project_id, thread, seq, rev, without),
        ).fetchone()
        row_ids.append(row and row[0])
    return row_ids[0], row_ids[1]


def _update_window(tx: Tx, row_id: int, without: int | None = None) -> None:
    turn = _read_turn(tx, row_id)
    assert turn is not None, f"turn {row_id}"
    before, after = _find_neighbours(tx, turn, without)
    stored = tx.execute("SELECT before_id, after_id FROM turn_window WHERE id = ?", (row_id,)).fetchone()
    if stored == (before, after):
        return
    _drop_window(tx, row_id)
    if (before or after) and query_value(tx, f"SELECT {_IS_SHORT} FROM revision WHERE id = ?", (row_id,)):
        tx.execute("INSERT INTO turn_window VALUES (?, ?, ?)", (row_id, before, after))
        full_text.add(tx, row_id, full_text.WINDOWS)
        tx.execute("INSERT OR IGNORE INTO pending VALUES (?, ?)", (EMBED, row_id))


def _drop_window(tx: Tx, row_id: int) -> None:
    if not has_window(tx, row_id):
        return
    full_text.remove(tx, row_id, full_text.WINDOWS)
    tx.execute("DELETE FROM turn_window WHERE id = ?", (row_id,))
    tx.execute("DELETE FROM pending WHERE task = ? AND revision_id = ?", (EMBED, row_id))
    vector_store.remove(tx, row_id, WINDOW)
