"""Queries for browsing facts: a filter on words, sort orders, and counts by facet."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import Any, Literal, NamedTuple

import msgspec

from cortex.base.letter_case import fold_case
from cortex.db.connect import Tx, query_integer
from cortex.ledger.mark_entries import TEAM_LINK, select_marked_sql
from cortex.memory import change_order, lookup
from cortex.memory.model import GIT_META_KEY, TEAM_META_KEY, Fact
from cortex.memory.time_view import TimeView
from cortex.retrieval.index import full_text

# Staleness is tested outside SQL, which is slow. The Facts page counts this many stale facts in each database.
STALE_COUNTED_MAX = 500
# Facets are counted in batches of this many rows, to limit memory use.
_BATCH_ROWS = 10_000
_SAMPLE_ROWS = 2_000
_PREFIX_CHARS = 3

Sort = Literal["newest", "oldest", "date", "longest", "type", "project"]
Sharing = Literal["private", "team", "ordinary"]
# A fact's place in a sort order: the sorted value, and its `rev` to break ties.
Position = tuple[int | str, str]

_SORT_VALUES = {"date": "r.valid_from", "longest": "octet_length(r.content)", "type": "r.type", "project": "p.name"}
DESCENDING = frozenset({"newest", "date", "longest"})

_HAS_TEAM_STATE = f"""r.meta GLOB '*"{TEAM_META_KEY}":*'"""
_TEAM_LINKS = select_marked_sql(TEAM_LINK)
# True if revision `r` was read from a team file that still exists, or was written to one.
IS_TEAM = (
    f"""iif({_HAS_TEAM_STATE}, (r.meta ->> '$."{TEAM_META_KEY}".deleted') IS NOT TRUE,"""
    f" EXISTS ({_TEAM_LINKS}) AND r.fact_id IN ({_TEAM_LINKS}))"
)
_GIT_AUTHOR = f"'git:' || nullif({lookup.GIT_AUTHOR}, '')"
_IN_ROW_ORDER = "FROM revision AS r NOT INDEXED CROSS JOIN project AS p ON p.id = r.project_id"
_LAST_ROW = "SELECT ifnull(max(id), 0) FROM revision"
_ID_ENDING = re.compile("[0-9a-f-]{8,36}")


@dataclass(frozen=True)
class FactSelection:
    """The facts of one database that pass an SQL condition on `r` and `p`, and `accepts` if it is set."""

    tx: Tx
    condition: str
    bindings: dict[str, Any]
    is_private: bool
    now: str
    accepts: Callable[[Fact], bool] | None = None

    def narrow(self, condition: str, **bindings: object) -> "FactSelection":
        return replace(self, condition=f"({condition}) AND {self.condition}", bindings=self.bindings | bindings)


class SortedRow(NamedTuple):
    """A revision and its place in a sort order."""

    position: Position
    selection: FactSelection
    row_id: int

    def read_fact(self) -> Fact:
        return lookup.get_revision(self.selection.tx, self.row_id)


@dataclass
class FacetCounts:
    """The number of facts with each value. If `is_partial`, the counts are lower bounds."""

    projects: Counter[str] = field(default_factory=Counter)
    types: Counter[str] = field(default_factory=Counter)
    tags: Counter[str] = field(default_factory=Counter)
    agents: Counter[str] = field(default_factory=Counter)
    sharing: Counter[str] = field(default_factory=Counter)
    is_partial: bool = False


def select_facts(tx: Tx, filters: lookup.Filters, view: TimeView, now: str, *, is_private: bool) -> FactSelection:
    narrow, parameters = filters.to_sql()
    visible, bindings = view.to_sql()
    return FactSelection(tx, f"{narrow} AND {visible}", parameters | bindings, is_private, now)


def match_sharing(selection: FactSelection, sharing: Sharing) -> FactSelection:
    if selection.is_private != (sharing == "private"):
        return selection.narrow("0")
    return selection.narrow({"private": "1", "team": IS_TEAM, "ordinary": f"NOT {IS_TEAM}"}[sharing])


def match_words(selection: FactSelection, words: str) -> FactSelection:
    """Keep the facts that have all the words, or whose id ends with them. A word also matches as a prefix."""
    query = full_text.parse(words, None)
    if query is None:  # The index has no punctuation or emoji.
        return selection.narrow("instr(r.content, :words)", words=words)
    required = " AND ".join(f"({_build_term_expression(term)})" for term in query.terms)
    expression = full_text.match_phrases([required], None, full_text.FACTS)
    # The condition is used by many statements. With one flag for each row, they need not search the index again.
    flags = bytearray(query_integer(selection.tx, _LAST_ROW) + 1)
    rows: Any = selection.tx.execute(
        "SELECT rowid FROM revision_fts WHERE revision_fts MATCH ? AND rowid < ?", (expression, len(flags))
    )
    for (row_id,) in rows:
        flags[row_id] = 1
    condition = "substr(:flags, r.id + 1, 1) = x'01'"
    if _ID_ENDING.fullmatch(words):
        condition += " OR r.fact_id GLOB :id_ending"
    return selection.narrow(condition, flags=bytes(flags), id_ending=f"*{words}")


def _build_term_expression(term: str) -> str:
    query = full_text.parse(term, None)
    if query is not None and query.parts:  # A language without spaces: all character pairs are required.
        return query.words.replace(" OR ", " AND ")
    prefixes = list_prefixes(query) if query else ()
    return " OR ".join([f'"{term}"', *(f'"{prefix}" *' for prefix in prefixes)])


def list_prefixes(query: full_text.Query) -> tuple[str, ...]:
    """Return the stems and words that match as prefixes. A short word does not: `ci` should not find `city`."""
    return (*query.prefixes, *(term for term in query.terms if len(term) >= _PREFIX_CHARS))


def iter_sorted(
    selection: FactSelection, sort: Sort, *, after: Position | None = None, limit: int | None = None
) -> Iterator[SortedRow]:
    """Yield the rows that follow a position. Unlike an offset, a position stays valid when other facts change."""
    if limit and sort in _SORT_VALUES and not selection.accepts:
        # No row that sorts after a full page of recent rows can be on the page. Skipping those saves most of the sort.
        recent = selection.narrow(f"r.id > ({_LAST_ROW}) - {_SAMPLE_ROWS}")
        sample = list(_query_sorted(recent, sort, after, limit))
        if len(sample) == limit:
            sign = ">=" if sort in DESCENDING else "<="
            selection = selection.narrow(f"{_SORT_VALUES[sort]} {sign} :bound", bound=sample[-1].position[0])
    return _query_sorted(selection, sort, after, limit)


def _query_sorted(
    selection: FactSelection, sort: Sort, after: Position | None, limit: int | None
) -> Iterator[SortedRow]:
    direction = "DESC" if sort in DESCENDING else "ASC"
    value = _SORT_VALUES.get(sort, "''")
    source = change_order.BY_REV
    order = f"r.rev {direction}"
    if sort in _SORT_VALUES:
        source = _IN_ROW_ORDER
        order = f"{value} {direction}, {order}"
    if after is not None:
        sign = "<" if sort in DESCENDING else ">"
        selection = selection.narrow(f"({value}, r.rev) {sign} (:value, :rev)", value=after[0], rev=after[1])
    rows: Any = selection.tx.execute(
        f"SELECT {value}, r.rev, r.id {source} WHERE {selection.condition} ORDER BY {order} LIMIT :limit",
        selection.bindings | {"limit": -1 if limit is None or selection.accepts else limit},
    )
    candidates = (SortedRow((sorted_value, rev), selection, row_id) for sorted_value, rev, row_id in rows)
    accepts = selection.accepts
    return islice((row for row in candidates if accepts is None or accepts(row.read_fact())), limit)


def count_facets(selections: Iterable[FactSelection]) -> FacetCounts:
    """Count facts by each facet. Values that a filter treats as equal are counted together."""
    counts = FacetCounts()
    for selection in selections:
        counted = selection
        if selection.accepts:
            rows = [row.row_id for row in iter_sorted(selection, "newest", limit=STALE_COUNTED_MAX + 1)]
            counts.is_partial |= len(rows) > STALE_COUNTED_MAX
            counted = selection.narrow(f"r.id IN ({', '.join(map(str, rows[:STALE_COUNTED_MAX]))})")
        _add_counts(counted, counts)
    agents = Counter[str]()
    for name, count in counts.agents.items():
        agents[name if name.startswith("git:") else name.partition("@")[0]] += count
    return replace(
        counts,
        types=_merge_spellings(counts.types),
        tags=_merge_spellings(counts.tags),
        agents=_merge_spellings(agents),
    )


def _add_counts(selection: FactSelection, counts: FacetCounts) -> None:
    # One scan serves all facets. GROUP BY would sort the rows once for each, which is slower than counting here.
    query = (
        f"SELECT json_group_array(p.name), json_group_array(r.type), json_group_array({lookup.AUTHOR}),"
        f" '[' || ifnull(group_concat(r.tags), '') || ']', json_group_array({_GIT_AUTHOR}) FILTER (WHERE {IS_TEAM}),"
        f" json_group_array({_GIT_AUTHOR}) FILTER (WHERE instr(r.meta, '{GIT_META_KEY}'))"
        f" {_IN_ROW_ORDER} WHERE r.id > :start AND r.id <= :start + {_BATCH_ROWS} AND {selection.condition}"
    )
    for start in range(0, query_integer(selection.tx, _LAST_ROW), _BATCH_ROWS):
        row: Any = selection.tx.execute(query, selection.bindings | {"start": start}).fetchone()
        projects, types, authors, tags, git_authors, section_authors = map(msgspec.json.decode, row)
        counts.projects.update(projects)
        counts.types.update(types)
        counts.agents.update(filter(None, chain(authors, git_authors, section_authors)))
        counts.tags.update(chain.from_iterable(tags))
        if selection.is_private:
            counts.sharing += Counter(private=len(projects))
        else:
            counts.sharing += Counter(team=len(git_authors), ordinary=len(projects) - len(git_authors))


def _merge_spellings(counts: Counter[str]) -> Counter[str]:
    """Count names that differ only in case under their most common spelling."""
    spellings: dict[str, str] = {}
    merged = Counter[str]()
    for name, count in counts.most_common():
        merged[spellings.setdefault(fold_case(name), name)] += count
    return merged


def count_by_day(selection: FactSelection) -> Counter[str]:
    """Count facts by the day, in UTC, on which they became valid."""
    rows: Any = selection.tx.execute(
        f"SELECT substr(r.valid_from, 1, 10), count(*) {_IN_ROW_ORDER} WHERE {selection.condition} GROUP BY 1",
        selection.bindings,
    )
    return Counter(dict(rows))


def has_team_file(fact: Fact) -> bool:
    state = (fact.meta or {}).get(TEAM_META_KEY)
    return isinstance(state, dict) and not state.get("deleted")


def read_sharing(tx: Tx, facts: Iterable[Fact], *, is_private: bool) -> dict[str, Sharing]:
    """Return the ids of those facts that are private or team facts in this database."""
    rows: Any = tx.execute(
        "SELECT r.fact_id FROM json_each(?) AS shown CROSS JOIN revision AS r"
        f" ON r.fact_id = shown.value ->> 0 AND r.number = shown.value ->> 1 WHERE ? OR {IS_TEAM}",
        (msgspec.json.encode([(fact.id, fact.revision) for fact in facts]).decode(), is_private),
    )
    return {fact_id: "private" if is_private else "team" for (fact_id,) in rows}
