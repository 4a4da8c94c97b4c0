"""Queries for browsing facts: a filter on words, sort orders, and counts by facet."""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import Any, Literal, NamedTuple

import msgspec

from cortex.base import rule_scopes, times
from cortex.base.letter_case import fold_case
from cortex.db.connect import Tx, query_integer, query_value
from cortex.documents.stored import file_parts
from cortex.documents.stored.section_order import StoredSection, order_sections
from cortex.ledger.mark_entries import TEAM_LINK, select_marked_sql
from cortex.memory.facts import change_order, lookup, marks
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.pages import IS_RETRACTED
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text
from cortex.memory.model import TEAM_META_KEY, Fact
from cortex.sessions.kept import kept_sessions, turns

# Staleness is tested outside SQL, which is slow. The Facts page counts this many stale facts in each database.
STALE_COUNTED_MAX = 500
# The Facts page counts facets in this many of the newest revisions of each database.
COUNTED_REVISIONS_MAX = 5_000
# One page of the Facts list searches this many revisions of each database, and then links to the rest.
SCANNED_REVISIONS_MAX = 20_000
# The Facts page puts a file's sections in order if they have at most this many revisions.
REPLAYED_REVISIONS_MAX = 5_000
_SAMPLE_ROWS = 2_000
_PREFIX_CHARS = 3

Sort = Literal["newest", "oldest", "date", "longest", "type", "project", "file"]
Sharing = Literal["private", "team", "ordinary"]
FactOrigin = Literal["stored", "document", "session"]
# A fact's place in a sort order: the sorted value, and its `rev` to break ties.
Position = tuple[int | str, str]

_SORT_VALUES = {
    "date": "r.valid_from",
    "longest": "octet_length(r.content)",
    "type": "r.type",
    "project": "p.name",
    "file": "ifnull(:file_places ->> ('$.' || r.id), 0)",
}
DESCENDING = frozenset({"newest", "date", "longest"})

_HAS_TEAM_STATE = f"""r.meta GLOB '*"{TEAM_META_KEY}":*'"""
_TEAM_LINKS = select_marked_sql(TEAM_LINK)
# True if revision `r` was read from a team file that still exists, or was written to one.
IS_TEAM = (
    f"""iif({_HAS_TEAM_STATE}, (r.meta ->> '$."{TEAM_META_KEY}".deleted') IS NOT TRUE,"""
    f" EXISTS ({_TEAM_LINKS}) AND r.fact_id IN ({_TEAM_LINKS}))"
)
_GIT_PREFIX = "git:"
# The one author that pages name: git's if there is one, and otherwise the agent.
_AUTHOR = (
    f"""ifnull(iif(instr(r.meta, '"author"'), '{_GIT_PREFIX}' || nullif({lookup.GIT_AUTHOR}, ''), NULL),"""
    f" {lookup.AUTHOR})"
)
# The file that revision `r` was imported from, or NULL. This must match `find_file`.
_KEY_PREFIX = "substr(r.key, 1, instr(r.key, '#'))"
_FILE = (
    f"iif(instr(r.key, '#') > 1 AND instr(r.source, {_KEY_PREFIX}) = 1, substr(r.key, 1, instr(r.key, '#') - 1),"
    f" CAST(({file_parts.FILES}) ->> 0 AS TEXT))"
)
_ORIGIN = (
    f"CASE WHEN {kept_sessions.IS_SAVED_SESSION} THEN 'session' WHEN {_FILE} IS NULL THEN 'stored' ELSE 'document' END"
)
# A saved session is revised after each of its turns, which is not an edit.
_IS_EDITED = (
    f"NOT {kept_sessions.IS_SAVED_SESSION} AND r.content <>"
    " (SELECT content FROM revision WHERE fact_id = r.fact_id AND number = r.number - 1)"
)
# The time at which the fact of revision `r` was first recorded.
_ADDED_AT = "iif(r.number = 1, r.recorded_at, (SELECT min(recorded_at) FROM revision WHERE fact_id = r.fact_id))"
_IN_ROW_ORDER = "FROM revision AS r NOT INDEXED CROSS JOIN project AS p ON p.id = r.project_id"
_LAST_ROW = "SELECT ifnull(max(id), 0) FROM revision"
_ID_ENDING = re.compile("[0-9a-f-]{8,36}")
_ASCII_WORD = re.compile("[A-Za-z0-9]+")


@dataclass(frozen=True)
class FactSelection:
    """The facts of one database that pass an SQL condition on `r` and `p`, and `accepts` if it is set.

    `projects` is the part of the condition on `p`, and `indexed` the part on `r` that is fast to search. If
    `is_listed`, the condition lists the ids of its rows.
    """

    tx: Tx
    condition: str
    bindings: dict[str, Any]
    is_private: bool
    now: str
    projects: str
    indexed: str
    accepts: Callable[[Fact], bool] | None = None
    is_listed: bool = False

    def narrow(self, condition: str, **bindings: object) -> FactSelection:
        return replace(self, condition=f"({condition}) AND {self.condition}", bindings=self.bindings | bindings)

    def narrow_by_index(self, condition: str, **bindings: object) -> FactSelection:
        return replace(self.narrow(condition, **bindings), indexed=f"({condition}) AND {self.indexed}")

    @property
    def has_file_order(self) -> bool:
        return self.bindings["file_places"] is not None


class CountedRows(NamedTuple):
    """The part of a selection that is counted. If older rows were left out, `cut_at` is the latest one's time."""

    selection: FactSelection
    size: int
    cut_at: str | None


class SortedRow(NamedTuple):
    """A revision and its place in a sort order."""

    position: Position
    selection: FactSelection
    row_id: int

    def read_fact(self) -> Fact:
        return lookup.get_revision(self.selection.tx, self.row_id)


@dataclass
class FacetCounts:
    """The number of facts with each value. A file is a project and a name.

    If `is_partial`, the counts are lower bounds. `total` is then set if the number of facts is known anyway.
    """

    projects: Counter[str] = field(default_factory=Counter)
    types: Counter[str] = field(default_factory=Counter)
    tags: Counter[str] = field(default_factory=Counter)
    authors: Counter[str] = field(default_factory=Counter)
    sharing: Counter[str] = field(default_factory=Counter)
    files: Counter[tuple[str, str]] = field(default_factory=Counter)
    is_partial: bool = False
    total: int | None = None


def select_facts(tx: Tx, filters: Filters, view: TimeView | None, now: str, *, is_private: bool) -> FactSelection:
    """Select the facts in a time view, or the retracted facts if there is none."""
    narrow, parameters = filters.to_sql()
    visible, bindings = (IS_RETRACTED, {}) if view is None else view.to_sql()
    within, _ = filters.to_project_sql()
    types, _ = Filters(reader=SYSTEM_READER.admit_rewound(), projects=None, types=filters.types).to_sql()
    in_projects = f"project_id IN (SELECT p.id FROM project AS p WHERE {within})"
    indexed = "1" if within == types == "1" else f"r.{in_projects} AND {types}"
    bindings = parameters | bindings | {"file_places": None}
    selection = FactSelection(tx, f"{narrow} AND {visible}", bindings, is_private, now, within, indexed)
    if view is None:
        selection = _match_rows(selection, f"{in_projects} AND retired_at IS NOT NULL")
    else:
        selection = selection.narrow_by_index("r.retired_at IS NULL")
    # The full-text index has the words of each tag. For other scripts, it ignores case differently from the filter.
    words = [word for tag in filters.tags if tag.isascii() and tag.isprintable() for word in _ASCII_WORD.findall(tag)]
    if words:
        required = " AND ".join(f'"{word}"' for word in words)
        selection = _match_row_ids(selection, _search_index(tx, f"labels : ({required})"), "tagged")
    if filters.pinned:
        selection = _match_rows(selection, f"fact_id IN ({marks.PINNED_IDS})")
    return selection


def _match_rows(selection: FactSelection, condition: str, **bindings: object) -> FactSelection:
    return selection.narrow_by_index(f"r.id IN (SELECT id FROM revision WHERE {condition})", **bindings)


def match_ids(selection: FactSelection, fact_ids: Iterable[str]) -> FactSelection:
    encoded = msgspec.json.encode(list(fact_ids)).decode()
    return _match_rows(selection, "fact_id IN (SELECT value FROM json_each(:fact_ids))", fact_ids=encoded)


def match_file(selection: FactSelection, name: str) -> FactSelection:
    """Keep the facts of one file. Sections are found through their keys, but the records of a table may have none."""
    in_file = selection.narrow(f"{_FILE} = :file", file=name)
    in_projects = f"project_id IN (SELECT p.id FROM project AS p WHERE {selection.projects})"
    has_key = f"{in_projects} AND key >= :file || '#' AND key < :file || '$'"
    count = query_integer(selection.tx, f"SELECT count(*) FROM revision WHERE {has_key}", in_file.bindings)
    if count > REPLAYED_REVISIONS_MAX:  # The replay takes quadratic time.
        return in_file
    rows: Any = selection.tx.execute(
        "SELECT id, project_id, key, fact_id, CAST(ifnull(meta ->> '$.line', 0) AS INTEGER),"
        " length(content) - length(replace(content, char(10), '')), valid_until IS NOT NULL, recorded_at"
        f" FROM revision WHERE {has_key} AND instr(source, :file || '#') = 1 ORDER BY rev",
        in_file.bindings,
    ).fetchall()
    if not rows:
        return in_file
    revisions = defaultdict[int, list[StoredSection]](list)
    for _, project, *fields in rows:
        revisions[project].append(StoredSection(*fields))
    keys = ((project, key) for project in sorted(revisions) for key in order_sections(revisions[project]))
    places = {key: place for place, key in enumerate(keys)}
    by_row = {row_id: places[project, key] for row_id, project, key, *_ in rows}
    return _match_rows(in_file, has_key, file_places=msgspec.json.encode(by_row).decode())


def find_file(fact: Fact) -> str | None:
    """Return the name of the file that a fact was imported from."""
    name, mark, _ = (fact.key or "").partition("#")
    if name and mark and (fact.source or "").startswith(f"{name}#"):
        return name
    return next(iter(file_parts.list_files(fact.meta)), None)


def locate_in_file(fact: Fact) -> str | None:
    """Return a fact's file, followed by the line on which its text began when it was imported, if that is known."""
    name = find_file(fact)
    line = (fact.meta or {}).get("line")
    return f"{name}:{line}" if name and isinstance(line, int) else name


def match_imported(selection: FactSelection) -> FactSelection:
    """Keep the facts of all files. Other facts then do not count towards COUNTED_REVISIONS_MAX."""
    may_have_file = f"instr(r.key, '#') OR instr(r.meta, '{file_parts.META_KEY}')"
    return selection.narrow(f"{_FILE} IS NOT NULL").narrow_by_index(may_have_file)


def match_edited(selection: FactSelection) -> FactSelection:
    # An edit retires a revision, and those have an index.
    revised = "SELECT fact_id FROM revision INDEXED BY revision_retired WHERE retired_at IS NOT NULL"
    return _match_rows(selection.narrow(_IS_EDITED), f"number > 1 AND fact_id IN ({revised})")


def match_author(selection: FactSelection, name: str) -> FactSelection:
    """Keep the facts of one author. Unlike the filter on agents, this omits git's texts that the agent imported."""
    by_author = selection.narrow(f"instr(lower({_AUTHOR}) || '@', lower(:author) || '@') = 1", author=name)
    return skip_other_agents(by_author, name, "author")


def skip_other_agents(selection: FactSelection, name: str, binding: str) -> FactSelection:
    """Drop the first revisions of other agents. This is much faster than the exact test that must follow."""
    if name.lower().startswith(_GIT_PREFIX):
        return selection
    return selection.narrow(f"r.number > 1 OR r.actor LIKE :{binding}_start", **{f"{binding}_start": f"{name}%"})


def match_unused(selection: FactSelection, received: Iterable[str]) -> FactSelection:
    """Keep the facts that no agent received. Clients read rule files themselves, so those do not count as unused."""
    is_rule = f"iif(instr(r.key, '#'), {rule_scopes.IS_RULE_FUNCTION}(ifnull({_FILE}, '')), 0)"
    encoded = msgspec.json.encode(list(received)).decode()
    is_received = "r.fact_id IN (SELECT value FROM json_each(:received))"
    return selection.narrow(f"NOT {is_received} AND NOT {is_rule}", received=encoded)


def match_changed_since(selection: FactSelection, since: str) -> FactSelection:
    return selection.narrow("ifnull(r.retired_at, r.recorded_at) >= :changed_since", changed_since=since)


def match_added(selection: FactSelection, since: str, until: str = times.LAST) -> FactSelection:
    return selection.narrow(f"{_ADDED_AT} BETWEEN :added_since AND :added_until", added_since=since, added_until=until)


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
    row_ids = _search_index(selection.tx, expression)
    if _ID_ENDING.fullmatch(words):
        rows: Any = selection.tx.execute("SELECT id FROM revision WHERE fact_id GLOB ?", (f"*{words}",))
        row_ids += [row_id for (row_id,) in rows]
    return _match_row_ids(selection, row_ids, "matches")


def _search_index(tx: Tx, expression: str) -> list[int]:
    rows: Any = tx.execute("SELECT rowid FROM revision_fts WHERE revision_fts MATCH ?", (expression,))
    return [row_id for (row_id,) in rows]


def _match_row_ids(selection: FactSelection, row_ids: list[int], binding: str) -> FactSelection:
    # The condition is used by many statements. With a list or a flag for each row, they need not search again.
    if len(row_ids) <= COUNTED_REVISIONS_MAX:
        listed = msgspec.json.encode(row_ids).decode()
        return selection.narrow_by_index(f"r.id IN (SELECT value FROM json_each(:{binding}))", **{binding: listed})
    flags = bytearray(max(row_ids) + 1)
    for row_id in row_ids:
        flags[row_id] = 1
    return selection.narrow_by_index(f"substr(:{binding}, r.id + 1, 1) = x'01'", **{binding: bytes(flags)})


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
    if limit and sort in _SORT_VALUES and not (selection.accepts or selection.is_listed):
        # No row that sorts after a full page of a sample can be on the page. Skipping those saves most of the sort.
        # The sample has the rows that come first among equal values.
        in_sample = f"r.id > ({_LAST_ROW}) - {_SAMPLE_ROWS}" if sort in DESCENDING else f"r.id <= {_SAMPLE_ROWS}"
        sample = list(_query_sorted(selection.narrow(in_sample), sort, after, limit))
        if len(sample) == limit:
            sign = ">=" if sort in DESCENDING else "<="
            bound, bound_rev = sample[-1].position
            is_within = f"({_SORT_VALUES[sort]}, r.rev) {sign} (:bound, :bound_rev)"
            selection = selection.narrow(is_within, bound=bound, bound_rev=bound_rev)
    return _query_sorted(selection, sort, after, limit)


def _query_sorted(
    selection: FactSelection, sort: Sort, after: Position | None, limit: int | None
) -> Iterator[SortedRow]:
    direction = "DESC" if sort in DESCENDING else "ASC"
    value = _SORT_VALUES.get(sort, "''")
    source = _IN_ROW_ORDER if selection.is_listed else change_order.BY_REV
    order = f"r.rev {direction}"
    if sort in _SORT_VALUES:
        source = _IN_ROW_ORDER
        order = f"{value} {direction}, {order}"
    if after is not None:
        sign = "<" if sort in DESCENDING else ">"
        # Only the plain comparison lets SQLite seek in the index.
        is_after = f"({value}, r.rev) {sign} (:value, :rev)" if sort in _SORT_VALUES else f"r.rev {sign} :rev"
        selection = selection.narrow(is_after, value=after[0], rev=after[1])
    rows: Any = selection.tx.execute(
        f"SELECT {value}, r.rev, r.id {source} WHERE {selection.condition} ORDER BY {order} LIMIT :limit",
        selection.bindings | {"limit": -1 if limit is None or selection.accepts else limit},
    )
    candidates = (SortedRow((sorted_value, rev), selection, row_id) for sorted_value, rev, row_id in rows)
    accepts = selection.accepts
    return islice((row for row in candidates if accepts is None or accepts(row.read_fact())), limit)


def limit_scan(
    selections: list[FactSelection], sort: Sort, after: Position | None, page_size: int
) -> tuple[list[FactSelection], Position | None]:
    """Limit the rows that one page searches. Also return the position where the search ends, unless it is complete.

    An order by value has no index, so it always reads every row.
    """
    if sort in _SORT_VALUES:
        return selections, None
    ends = [end for one in selections if (end := _find_scan_end(one, sort, after, page_size))]
    if not ends:
        return selections, None
    end, sign = (max(ends), ">=") if sort in DESCENDING else (min(ends), "<=")
    return [one.narrow(f"r.rev {sign} :scan_end", scan_end=end) for one in selections], ("", end)


def _find_scan_end(selection: FactSelection, sort: Sort, after: Position | None, page_size: int) -> str | None:
    if selection.is_listed:
        return None
    sign, direction = ("<", "DESC") if sort in DESCENDING else (">", "ASC")
    start = f"WHERE rev {sign} :start" if after else ""
    limit = f"SELECT rev FROM revision {start} ORDER BY rev {direction} LIMIT 1 OFFSET {SCANNED_REVISIONS_MAX}"
    # Continue for one page of likely matches. An old project then fills its page, and the URL names no foreign row.
    end: Any = query_value(
        selection.tx,
        f"SELECT r.rev {change_order.BY_REV} WHERE r.rev {sign} ({limit}) AND {selection.indexed}"
        f" ORDER BY r.rev {direction} LIMIT 1 OFFSET {page_size}",
        selection.bindings | {"start": after and after[1]},
    )
    return None if end is None else str(end)


def choose_counted_rows(selection: FactSelection, size_max: int) -> CountedRows:
    """Limit a selection to the newest rows that pass its indexed filters, so that counting takes a bounded time."""
    newest = f"SELECT r.id FROM revision AS r WHERE {selection.indexed} ORDER BY r.id DESC LIMIT :size"
    bindings = selection.bindings | {"size": size_max + 1}
    row: Any = selection.tx.execute(f"SELECT json_group_array(id), count(*), min(id) FROM ({newest})", bindings)
    row_ids, size, oldest = row.fetchone()
    counted = selection.narrow("r.id IN (SELECT value FROM json_each(:counted))", counted=row_ids)
    counted = replace(counted, is_listed=True)
    if size <= size_max:
        return CountedRows(counted, size, None)
    cut_at = query_value(selection.tx, "SELECT recorded_at FROM revision WHERE id = ?", (oldest,))
    return CountedRows(counted.narrow("r.id > :cut", cut=oldest), size, str(cut_at))


def choose_listed_rows(selection: FactSelection, counted: CountedRows) -> FactSelection:
    """Return the faster way to list a selection: sorting its few rows, or reading the whole database in order."""
    is_sparse = counted.size * 2 < query_integer(selection.tx, _LAST_ROW)
    return counted.selection if is_sparse and counted.cut_at is None else selection


def count_facets(selections: Iterable[FactSelection], windows: Iterable[CountedRows]) -> FacetCounts:
    """Count facts by each facet. Values that a filter treats as equal are counted together."""
    counts = FacetCounts()
    for selection, window in zip(selections, windows, strict=True):
        if selection.accepts:
            [scanned], end = limit_scan([selection], "newest", None, 0)
            rows = [row.row_id for row in iter_sorted(scanned, "newest", limit=STALE_COUNTED_MAX + 1)]
            counts.is_partial |= end is not None or len(rows) > STALE_COUNTED_MAX
            _add_counts(selection.narrow(f"r.id IN ({', '.join(map(str, rows))})"), counts)
        else:
            counts.is_partial |= window.cut_at is not None
            _add_counts(window.selection, counts)
    authors = Counter[str]()
    for name, count in counts.authors.items():
        authors[name if name.startswith(_GIT_PREFIX) else name.partition("@")[0]] += count
    return replace(
        counts,
        types=_merge_spellings(counts.types),
        tags=_merge_spellings(counts.tags),
        authors=_merge_spellings(authors),
    )


def _add_counts(selection: FactSelection, counts: FacetCounts) -> None:
    # One scan serves all facets. GROUP BY would sort the rows once for each, which is slower than counting here.
    query = (
        f"SELECT count(*) FILTER (WHERE {IS_TEAM}), json_group_array(p.name), json_group_array(r.type),"
        f" json_group_array({_AUTHOR}), '[' || ifnull(group_concat(r.tags), '') || ']', json_group_array({_FILE})"
        f" {_IN_ROW_ORDER} WHERE {selection.condition}"
    )
    row: Any = selection.tx.execute(query, selection.bindings).fetchone()
    team_facts, *lists = row
    projects, types, authors, tags, files = map(msgspec.json.decode, lists)
    counts.projects.update(projects)
    counts.types.update(types)
    counts.authors.update(filter(None, authors))
    counts.tags.update(chain.from_iterable(tags))
    counts.files.update((project, name) for project, name in zip(projects, files, strict=True) if name)
    if selection.is_private:
        counts.sharing += Counter(private=len(projects))
    else:
        counts.sharing += Counter(team=team_facts, ordinary=len(projects) - team_facts)


def _merge_spellings(counts: Counter[str]) -> Counter[str]:
    """Count names that differ only in case under their most common spelling."""
    spellings: dict[str, str] = {}
    merged = Counter[str]()
    for name, count in counts.most_common():
        merged[spellings.setdefault(fold_case(name), name)] += count
    return merged


def count_by_day(selection: FactSelection) -> Counter[tuple[str, FactOrigin]]:
    """Count facts by their origin and the day, in UTC, on which they were first recorded."""
    rows: Any = selection.tx.execute(
        f"SELECT substr({_ADDED_AT}, 1, 10), {_ORIGIN} {_IN_ROW_ORDER} WHERE {selection.condition}",
        selection.bindings,
    )
    return Counter(rows)


def list_ids(selection: FactSelection) -> list[str]:
    rows = selection.tx.execute(f"SELECT r.fact_id {_IN_ROW_ORDER} WHERE {selection.condition}", selection.bindings)
    return [str(fact_id) for (fact_id,) in rows]


class ProjectCount(NamedTuple):
    """A project's numbers of unretracted and of current facts, and the time of its last revision."""

    name: str
    facts: int
    current: int
    changed_at: str | None


def count_by_project(selection: FactSelection) -> list[ProjectCount]:
    """Count the facts of a selection's projects from the indexes. Only rows that may not be current are read."""
    tx = selection.tx
    visible, bindings = TimeView(selection.now).to_sql()
    doubtful = (
        "SELECT id FROM revision INDEXED BY revision_ends WHERE valid_until <= :as_of"
        " UNION SELECT id FROM revision INDEXED BY revision_begins"
        " WHERE valid_from > recorded_at AND valid_from > :as_of"
        " UNION SELECT same.id FROM (SELECT project_id, key FROM revision INDEXED BY revision_slot"
        f" WHERE key IS NOT NULL AND project_id IN (SELECT p.id FROM project AS p WHERE {selection.projects})"
        " GROUP BY project_id, key HAVING count(*) > 1) AS repeated"
        " CROSS JOIN revision AS same INDEXED BY revision_slot USING (project_id, key)"
    )
    rows: Any = tx.execute(
        f"SELECT p.name, count(*) FROM ({doubtful}) AS doubtful CROSS JOIN revision AS r ON r.id = doubtful.id"
        f" CROSS JOIN project AS p ON p.id = r.project_id WHERE r.retired_at IS NULL AND NOT ({visible})"
        f" AND {turns.IS_NO_TURN} GROUP BY p.name",
        selection.bindings | bindings,
    )
    outdated = dict(rows)
    own = "FROM revision WHERE project_id = p.id"
    rows = tx.execute(
        f"SELECT p.name, (SELECT count(*) {own}) - (SELECT count(*) {own} AND retired_at IS NOT NULL)"
        f" - (SELECT count(*) {own} AND type = '{turns.TYPE}' AND retired_at IS NULL),"
        f" (SELECT recorded_at {own} ORDER BY id DESC LIMIT 1) FROM project AS p WHERE {selection.projects}",
        selection.bindings,
    )
    return [ProjectCount(name, facts, facts - outdated.get(name, 0), at) for name, facts, at in rows if facts]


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
