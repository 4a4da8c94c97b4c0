"""Reading a list of facts page by page, from a snapshot that later changes do not disturb."""

from collections.abc import Callable
from typing import Annotated, Any

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory import change_order, lookup
from cortex.memory.model import Fact
from cortex.memory.time_view import LogSizes, TimeView

# How many logs a cursor names, and by how many characters of their origins.
NAMED_LOGS_MAX = 8
_NAME_CHARS = 8


class Snapshot(Struct, frozen=True, array_like=True):
    """Where the logs of a merged file ended, in a form that is short and means the same on every node.

    `sizes` has the logs that were written last. All others had ended by `horizon`.
    """

    sizes: Annotated[dict[str, Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]], Meta(max_length=NAMED_LOGS_MAX)]
    horizon: str


def take_snapshot(tx: Tx) -> Snapshot:
    """Where the logs end now."""
    rows: list[Any] = tx.execute(
        "SELECT origin, size, ts FROM ledger_log WHERE size > 1 ORDER BY ts DESC, origin LIMIT ?", (NAMED_LOGS_MAX + 1,)
    ).fetchall()
    sizes = {origin[-_NAME_CHARS:]: size for origin, size, _ in rows[:NAMED_LOGS_MAX]}
    return Snapshot(sizes, rows[-1][2] if len(rows) > NAMED_LOGS_MAX else "")


def resolve_snapshot(tx: Tx, snapshot: Snapshot) -> LogSizes:
    """A snapshot in this file's numbers for the logs."""
    rows: Any = tx.execute("SELECT id, substr(origin, ?) FROM ledger_log", (-_NAME_CHARS,))
    return LogSizes(
        tuple((log, snapshot.sizes[name]) for log, name in rows if name in snapshot.sizes), snapshot.horizon
    )


def read_page(
    tx: Tx,
    filters: lookup.Filters,
    view: TimeView,
    *,
    before: int | str | None,
    limit: int,
    accepts: Callable[[Fact], bool] | None = None,
) -> tuple[list[tuple[int | str, Fact]], bool]:
    """Facts, the last changed first, with their positions: those below `before` when that is given.

    A position is a row number, or in a merged file a `rev`. At most `limit` facts, and no more once they come to
    PAGE_BYTES_MAX. Also says whether there are more. `accepts` is a further filter that SQL cannot express.
    """
    narrow, given = filters.condition()
    visible, bindings = view.condition()
    source, position = lookup.FROM, "r.id"
    if change_order.is_merged(tx) if before is None else isinstance(before, str):
        within, names = lookup.Filters(projects=filters.projects, key=filters.key, thread=filters.thread).condition()
        source, position = change_order.choose_source(tx, within, names), "r.rev"
    below = "" if before is None else f"AND {position} < :before"
    rows: Any = tx.execute(
        f"SELECT {position}, {lookup.COLUMNS} {source} WHERE {narrow} AND {visible} {below}"
        f" ORDER BY {position} DESC LIMIT :limit",
        {**given, **bindings, "before": before, "limit": -1 if accepts else limit + 1},
    )
    found: list[tuple[int | str, Fact]] = []
    size = 0
    for row in rows:
        fact = lookup.fact_of_row(row[1:])
        if accepts is not None and not accepts(fact):
            continue
        if len(found) == limit or size >= limits.PAGE_BYTES_MAX:
            return found, True
        found.append((row[0], fact))
        size += len(fact.content)
    return found, False
