"""Dialogue windows: each current turn together with the turns before and after it in its thread.

A turn often makes sense only with its neighbours ("Yes, the blue one"). Turns are therefore indexed both alone and as
windows, and the result lists are fused. A window belongs to its middle turn, and changes when a neighbour is added,
revised or removed. Only its text is indexed. Its cosine is the mean of its turns' cosines, so no vector has two texts.
"""

import json
from collections.abc import Sequence
from typing import Any

from cortex.db.connect import Tx, query_value
from cortex.memory.facts.application_data import MESSAGE_TYPE
from cortex.memory.index import full_text
from cortex.memory.index.vector_query import VectorFilter

WINDOW_TURN_CHARS_MAX = 8_000
# A longer chat message makes sense alone.
WINDOW_MESSAGE_CHARS_MAX = 600
_IS_SHORT = f"length(content) <= iif(type = '{MESSAGE_TYPE}', {WINDOW_MESSAGE_CHARS_MAX}, {WINDOW_TURN_CHARS_MAX})"

_ALL_WINDOWS = (
    "SELECT id, before_id, after_id FROM (SELECT id, lag(id) OVER turns AS before_id, lead(id) OVER turns"
    f" AS after_id, {_IS_SHORT} AS is_short FROM revision WHERE retired_at IS NULL AND thread IS NOT NULL"
    " AND seq IS NOT NULL WINDOW turns AS (PARTITION BY project_id, thread ORDER BY seq, rev))"
    " WHERE coalesce(before_id, after_id) IS NOT NULL AND is_short"
)
# The weights of a turn, the one before and the one after. A turn depends more on what it answers.
_WEIGHTS = (1.0, 1.0, 0.5)
_ADJACENT = (
    "(SELECT id FROM revision WHERE project_id = t.project_id AND thread = t.thread AND retired_at IS NULL"
    " AND (seq, rev) {0} (t.seq, t.rev) ORDER BY seq {1}, rev {1} LIMIT 1)"
)
# Some turns and their neighbours. A long turn has no window that would name them.
_WITH_NEIGHBOURS = (
    f"SELECT t.id, iif(w.id, w.before_id, {_ADJACENT.format('<', 'DESC')}),"
    f" iif(w.id, w.after_id, {_ADJACENT.format('>', 'ASC')})"
    " FROM json_each(?) AS j CROSS JOIN revision AS t ON t.id = j.value LEFT JOIN turn_window AS w ON w.id = t.id"
    " WHERE t.thread IS NOT NULL"
)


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
    """Create and index the windows of a database that has none."""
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


def has_window(tx: Tx, row_id: int) -> bool:
    return query_value(tx, "SELECT 1 FROM turn_window WHERE id = ?", (row_id,)) is not None


def rebuild(tx: Tx) -> None:
    """Rebuild all windows. The caller rebuilds the full-text index."""
    tx.execute(f"DELETE FROM turn_window; INSERT INTO turn_window {_ALL_WINDOWS}")


def rank_windows(
    tx: Tx, nearest: Sequence[tuple[int, float]], narrow: VectorFilter, depth: int
) -> list[tuple[int, float]]:
    """Rank the windows that pass `narrow` and have one of the `nearest` revisions, by the cosines of their turns."""
    cosines = dict(nearest)
    # Reading the cosines of the other turns would cost a second vector search, and finds no more.
    unlisted = nearest[-1][1] if len(nearest) >= depth else min([0.0, *cosines.values()])
    groups: Any = tx.execute(_WITH_NEIGHBOURS, (json.dumps(list(cosines)),))
    row_ids = list({row_id for group in groups for row_id in group if row_id is not None})
    windows: Any = tx.execute(
        "SELECT w.id, w.before_id, w.after_id FROM json_each(:windows) AS j CROSS JOIN turn_window AS w"
        " ON w.id = j.value CROSS JOIN revision AS r ON r.id = w.id CROSS JOIN project AS p ON p.id = r.project_id"
        f" WHERE {narrow.sql}",
        {**narrow.bindings, "windows": json.dumps(row_ids)},
    )
    ranked = []
    for window in windows:
        total = 0.0
        total_weight = 0.0
        for row_id, weight in zip(window, _WEIGHTS, strict=True):
            if row_id is not None:
                total += weight * cosines.get(row_id, unlisted)
                total_weight += weight
        ranked.append((window[0], round(total / total_weight, 6)))
    return sorted(ranked, key=lambda entry: (-entry[1], entry[0]))[:depth]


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


def _drop_window(tx: Tx, row_id: int) -> None:
    if not has_window(tx, row_id):
        return
    full_text.remove(tx, row_id, full_text.WINDOWS)
    tx.execute("DELETE FROM turn_window WHERE id = ?", (row_id,))
