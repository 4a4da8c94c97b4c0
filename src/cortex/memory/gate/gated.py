"""Queries for the facts that a reader may get."""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import NotFound
from cortex.memory.facts import change_order, lookup
from cortex.memory.facts.lookup import COLUMNS, FROM, REVISIONS, build_columns, decode_fact
from cortex.memory.gate import labels
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.reader import SYSTEM_READER, Reader
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.gate.unvouched import APART
from cortex.memory.model import Fact, NearbyFact

# The end of the `rows` of `select_facts`, if they need no condition of their own.
JOIN_PROJECT = "CROSS JOIN project AS p ON p.id = r.project_id WHERE 1"


def select_facts(
    source: FactSource, view: TimeView, rows: str, bindings: Mapping[str, Any], tail: str = "", chars: int | None = None
) -> list[Fact]:
    """Read the matching facts among `rows`, the SQL from FROM to the end of a condition. `tail` sorts and limits."""
    visible, params = source.filters.to_visible_sql(view)
    columns = COLUMNS if chars is None else build_columns(chars)
    query = f"SELECT {columns} FROM {rows} AND {visible} {tail}"
    return [decode_fact(row) for row in source.tx.execute(query, {**params, **bindings})]


def read_visible(sources: Sequence[FactSource], view: TimeView, fact_ids: Sequence[str]) -> list[Fact]:
    rows = (
        "json_each(:wanted) AS j CROSS JOIN revision AS r INDEXED BY sqlite_autoindex_revision_2"
        f" ON r.fact_id = j.value {JOIN_PROJECT}"
    )
    wanted = {"wanted": msgspec.json.encode(fact_ids).decode()}
    return [fact for source in sources for fact in select_facts(source, view, rows, wanted)]


def read_rows(tx: Tx, reader: Reader, row_ids: Sequence[int], chars: int | None = None) -> dict[int, Fact]:
    """Read the revisions that an index has chosen, in that order, and cut to `chars`. Omit any that are withheld."""
    narrow, params = Filters(reader=reader, projects=None).to_sql()
    rows: Any = tx.execute(
        f"SELECT r.id, {COLUMNS if chars is None else build_columns(chars)} FROM json_each(:rows) AS chosen"
        f" CROSS JOIN revision AS r ON r.id = chosen.value {JOIN_PROJECT} AND {narrow}",
        params | {"rows": msgspec.json.encode(row_ids).decode()},
    )
    return {row[0]: decode_fact(row[1:]) for row in rows}


def read_row(tx: Tx, reader: Reader, row_id: int, chars: int | None = None) -> Fact:
    """Read a revision that was chosen for this reader in the same snapshot."""
    return read_rows(tx, reader, [row_id], chars)[row_id]


def read_current(tx: Tx, reader: Reader, fact_id: str, known_at: str | None = None) -> Fact:
    """Return a fact as `lookup.get_current` does. Raises NotFound if it is withheld."""
    fact = lookup.get_current(tx, fact_id, known_at)
    if not _may_get(tx, reader, fact):
        raise NotFound(f"no such fact: {fact_id}", "`cortex list` and `cortex search` show ids", reason="unknown_fact")
    return fact


def read_history(tx: Tx, reader: Reader, fact_id: str) -> list[Fact]:
    """Return a fact's revisions, oldest first, or none if the latest is withheld."""
    history = lookup.read_history(tx, fact_id)
    return history if history and _may_get(tx, reader, history[-1]) else []


def label_pattern(tx: Tx, fact: Fact) -> Fact:
    """Label a pattern that other readers do not get because of its episodes."""
    if fact.type != "pattern":
        return fact
    reader = structs.replace(SYSTEM_READER, withheld=frozenset({"source withheld"}))
    is_supported = _may_get(tx, reader.adapt_to(tx, (fact.project,), fact.id), fact)
    return fact if is_supported else labels.add_state(fact, "source withheld")


def _may_get(tx: Tx, reader: Reader, fact: Fact) -> bool:
    narrow, params = Filters(reader=reader, projects=None).to_sql()
    query = f"SELECT 1 {FROM} WHERE r.fact_id = :id AND r.number = :number AND {narrow}"
    return query_value(tx, query, params | {"id": fact.id, "number": fact.revision}) is not None


def read_nearby(tx: Tx, reader: Reader, fact_ids: Iterable[str]) -> list[NearbyFact]:
    """Return these facts with shortened texts. Omit any that are retracted or withheld."""
    current = "SELECT id FROM revision WHERE fact_id = ? AND retired_at IS NULL"
    row_ids: list[Any] = [row_id for fact_id in fact_ids for (row_id,) in tx.execute(current, (fact_id,))]
    return [
        NearbyFact(
            id=fact.id,
            project=fact.project,
            content=lookup.shorten_nearby(fact.content),
            proposed=labels.has_state(fact, "proposed"),
            caveats=labels.list_doubts(fact),
        )
        for fact in read_rows(tx, reader, row_ids, limits.RECALL_FACT_CHARS).values()
    ]


def list_by_key_prefix(tx: Tx, reader: Reader, project: str, prefix: str, view: TimeView, limit: int) -> list[Fact]:
    source = FactSource(tx, Filters(reader=reader, projects=(project,)))
    rows = "project AS p CROSS JOIN revision AS r ON r.project_id = p.id WHERE r.key >= :prefix AND r.key < :past"
    bindings = {"prefix": prefix, "past": prefix[:-1] + chr(ord(prefix[-1]) + 1), "limit": limit}
    return select_facts(source, view, rows, bindings, "ORDER BY r.key, r.id LIMIT :limit")


def list_ranked_facts(
    tx: Tx, filters: Filters, view: TimeView, *, ranks: Mapping[str, int], other: int, limit: int, chars: int
) -> list[Fact]:
    """Return facts ordered by type rank, then by most recent change. Their content is truncated to `chars`.

    `ranks` maps types to ranks, and `other` is the rank of all other types.
    """
    by_rank: dict[int, list[tuple[int, str]]] = defaultdict(list)
    for place, kind in list_types(tx, filters):
        by_rank[ranks.get(kind, other)].append((place, kind))
    chosen: list[int] = []
    for rank in sorted(by_rank):
        # The index is ordered within each project and type, so only the needed rows are read.
        rows = (row for place, kind in by_rank[rank] for row in _list_latest(tx, filters, view, place, kind, limit))
        chosen += [row_id for _, row_id in heapq.nlargest(limit - len(chosen), rows)]
        if len(chosen) == limit:
            break
    return list(read_rows(tx, filters.reader, chosen, chars).values())


def list_types(tx: Tx, filters: Filters) -> list[tuple[int, str]]:
    """Return a (project id, type) pair for every fact type that the filtered projects have or had."""
    within, bindings = filters.to_project_sql()
    # This takes one index seek per type, however many facts there are.
    rows: Any = tx.execute(
        "WITH RECURSIVE held (place, kind) AS ("
        "SELECT p.id, (SELECT min(r.type) FROM revision AS r WHERE r.project_id = p.id)"
        f" FROM project AS p WHERE {within}"
        " UNION ALL SELECT place, (SELECT min(r.type) FROM revision AS r WHERE r.project_id = place AND r.type > kind)"
        " FROM held WHERE kind IS NOT NULL) SELECT place, kind FROM held WHERE kind IS NOT NULL",
        bindings,
    )
    return [(place, kind) for place, kind in rows if not filters.types or kind in filters.types]


def _list_latest(tx: Tx, filters: Filters, view: TimeView, place: int, kind: str, limit: int) -> list[Any]:
    """Return the sort key and row id of the most recently changed facts of one type in one project."""
    visible, bindings = structs.replace(filters, projects=None).change_reader(reach=EVERYWHERE).to_visible_sql(view)
    within = "r.project_id = :place AND r.type = :kind"
    named: dict[str, str | int] = {"place": place, "kind": kind}
    source = "FROM revision AS r"
    order = "r.id"
    if change_order.is_merged(tx):
        source = change_order.choose_source(tx, within, named)
        order = "r.rev"
    return tx.execute(
        f"SELECT {order}, r.id {source} WHERE {within} AND {visible} ORDER BY {order} DESC LIMIT :limit",
        {**bindings, **named, "limit": limit},
    ).fetchall()


def iter_facts(tx: Tx, filters: Filters, view: TimeView) -> Iterator[Fact]:
    """Yield all matching facts, least recently changed first."""
    visible, bindings = filters.to_visible_sql(view)
    source, order = (change_order.BY_REV, "r.rev") if change_order.is_merged(tx) else (FROM, "r.id")
    rows = tx.execute(f"SELECT {COLUMNS} {source} WHERE {visible} ORDER BY {order}", bindings)
    return (decode_fact(row) for row in rows)


def count(tx: Tx, filters: Filters, *, as_of: str | None = None) -> int:
    """Count the unretracted facts that match. With `as_of`, count only those that are current at that time."""
    visible, bindings = filters.to_visible_sql(TimeView(as_of))
    return query_integer(tx, f"SELECT count(*) {FROM} WHERE {visible}", bindings)


class Revision(msgspec.Struct, frozen=True):
    """A revision with its row id and flags.

    `holds`: it is visible in the time view. `voted`: it has votes. `apart`: a briefing would set it apart.
    """

    row_id: int
    fact: Fact
    holds: bool
    voted: bool
    apart: bool


def iter_revisions(tx: Tx, filters: Filters, view: TimeView, *, before: int, limit: int) -> Iterator[Revision]:
    """Yield current and retired revisions below the row `before`, newest first."""
    narrow, params = filters.to_sql()
    visible, bindings = view.to_sql()
    rows = tx.execute(
        f"SELECT r.id, {visible}, {APART}, {COLUMNS} {FROM}"
        f" WHERE {narrow} AND r.id < :before ORDER BY r.id DESC LIMIT :limit",
        {**params, **bindings, "before": before, "limit": limit},
    )
    return (
        Revision(row[0], decode_fact(row[3:]), holds=bool(row[1]), voted=row[-1] is not None, apart=bool(row[2]))
        for row in rows
    )


def find_neighbours(tx: Tx, reader: Reader, fact: Fact, view: TimeView, distance: int) -> list[Fact]:
    """Return the turns up to `distance` positions before and after a fact in its thread, in order."""
    if fact.thread is None or fact.seq is None or distance == 0:
        return []
    source = FactSource(tx, Filters(reader=reader, projects=(fact.project,), thread=fact.thread))
    rows = f"{REVISIONS} WHERE r.seq BETWEEN :low AND :high AND r.fact_id <> :id"
    bindings = {"id": fact.id, "low": fact.seq - distance, "high": fact.seq + distance}
    return select_facts(source, view, rows, bindings, f"ORDER BY r.seq, r.rev LIMIT {4 * limits.CONTEXT_MAX}")
