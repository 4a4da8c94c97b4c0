"""Pagination of facts over a snapshot, so that later changes do not shift the pages."""

from collections.abc import Callable
from typing import Annotated, Any

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory.facts import change_order, lookup
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import LogSizes, TimeView
from cortex.memory.model import Fact

# A cursor lists at most this many logs. It identifies each log's origin by this many characters.
NAMED_LOGS_MAX = 8
_NAME_CHARS = 8
IS_RETRACTED = (
    "r.retired_at IS NOT NULL AND NOT EXISTS (SELECT 1 FROM revision AS o WHERE o.fact_id = r.fact_id"
    " AND (o.number > r.number OR o.retired_at IS NULL))"
)


class Snapshot(Struct, frozen=True, array_like=True):
    """The end positions of a merged database's logs, in a compact form that is valid on every node.

    `sizes` covers the most recently written logs. No other log has entries after `horizon`.
    """

    sizes: Annotated[dict[str, Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]], Meta(max_length=NAMED_LOGS_MAX)]
    horizon: str


def take_snapshot(tx: Tx) -> Snapshot:
    rows: list[Any] = tx.execute(
        "SELECT origin, size, ts FROM ledger_log WHERE size > 1 ORDER BY ts DESC, origin LIMIT ?", (NAMED_LOGS_MAX + 1,)
    ).fetchall()
    sizes = {origin[-_NAME_CHARS:]: size for origin, size, _ in rows[:NAMED_LOGS_MAX]}
    return Snapshot(sizes, rows[-1][2] if len(rows) > NAMED_LOGS_MAX else "")


def resolve_snapshot(tx: Tx, snapshot: Snapshot) -> LogSizes:
    """Translate a snapshot to this database's log ids."""
    rows: Any = tx.execute("SELECT id, substr(origin, ?) FROM ledger_log", (-_NAME_CHARS,))
    return LogSizes(
        tuple((log, snapshot.sizes[name]) for log, name in rows if name in snapshot.sizes), snapshot.horizon
    )


def read_page(
    tx: Tx,
    filters: Filters,
    view: TimeView,
    *,
    before: int | str | None,
    limit: int,
    accepts: Callable[[Fact], bool] | None = None,
    retracted: bool = False,
) -> tuple[list[tuple[int | str, Fact]], bool]:
    """Return a page of (position, fact) pairs below `before`, newest first, and whether there are more.

    A position is a row id, or a `rev` in a merged database. The page ends at `limit` facts or PAGE_BYTES_MAX. `accepts`
    is an extra filter that SQL cannot express. With `retracted`, the page has retracted facts and ignores `view`.
    """
    narrow, params = filters.to_sql()
    visible, bindings = (IS_RETRACTED, {}) if retracted else view.to_sql()
    source = lookup.FROM
    position = "r.id"
    if change_order.is_merged(tx) if before is None else isinstance(before, str):
        reader = filters.reader.as_maintainer()
        indexed = Filters(reader=reader, projects=filters.projects, key=filters.key, thread=filters.thread)
        within, names = indexed.to_sql()
        source = change_order.choose_source(tx, within, names)
        position = "r.rev"
    below = "" if before is None else f"AND {position} < :before"
    # The plus makes SQLite use the index of fact keys, instead of scanning the project in order.
    order = f"+{position}" if filters.key is not None and position == "r.id" else position
    rows: Any = tx.execute(
        f"SELECT {position}, {lookup.COLUMNS} {source} WHERE {narrow} AND {visible} {below}"
        f" ORDER BY {order} DESC LIMIT :limit",
        {**params, **bindings, "before": before, "limit": -1 if accepts else limit + 1},
    )
    page: list[tuple[int | str, Fact]] = []
    size = 0
    for row in rows:
        fact = lookup.decode_fact(row[1:])
        if accepts is not None and not accepts(fact):
            continue
        if len(page) == limit or size >= limits.PAGE_BYTES_MAX:
            return page, True
        page.append((row[0], gated.label_pattern(tx, fact)))
        size += len(fact.content)
    return page, False
