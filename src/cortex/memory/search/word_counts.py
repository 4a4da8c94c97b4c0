"""BM25 statistics of selected projects, read from the full-text index: matching rows, phrase counts, row lengths.

There are several ways to read the same numbers, and the size of these projects and of the others decides which is
used. All ways must agree exactly, so all numbers are integers.
"""

import operator
from collections import Counter
from collections.abc import Collection
from functools import cached_property
from itertools import product
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet

import apsw
import msgspec

from cortex.db.connect import Tx, query_integer
from cortex.memory.facts.change_versions import Versions, read_versions
from cortex.memory.index import full_text, small_projects
from cortex.memory.index.full_text import Index
from cortex.memory.index.stemming import open_tokenizer

# The number of matches read for one query. Each phrase gets an equal share.
MATCHES_MAX = 200_000
# A query lists at most this many projects. With more, it is faster to look up the project of each match.
PROJECTS_NAMED_MAX = 20
# Looking up each match is also faster if there are fewer matches than this fraction of the projects' rows.
LOOKUP_SHARE = 0.1
# If the projects hold less than this fraction of all rows, count with a callback per match. A callback costs about ten
# times as much as an entry in SQLite's occurrence list, but that list covers all projects.
CALLBACK_SHARE = 0.08
# Projects with up to this many rows have so few matches that callbacks are always faster.
CALLBACK_ROWS_MAX = 1_000
CACHED_ROWS_MIN = 100
# The value of one occurrence in a column of weight 1. This scale makes all weights integers.
UNITS = 10

_VERSIONS = "SELECT p.id, p.version, p.altered FROM json_each(?) AS j CROSS JOIN project AS p ON p.id = j.value"
_OTHER_PROJECTS = "SELECT json_group_array(id) FROM project WHERE id NOT IN (SELECT value FROM json_each(?))"

_has_callback: WeakSet[Tx] = WeakSet()
# A cache of each project's revision count and the versions at which it was counted, per connection.
_sizes: WeakKeyDictionary[Tx, dict[int, tuple[Versions, int]]] = WeakKeyDictionary()


class PhraseCounts(NamedTuple):
    """A phrase's weighted count in each row that was read, and the total number of rows that contain it."""

    by_row: dict[int, int]
    rows: int


class WordCounter:
    """Counts phrases in one index, restricted to some projects. `rows` is the number of revisions in those projects."""

    def __init__(self, tx: Tx, index: Index, projects: tuple[int, ...]) -> None:
        self._tx = tx
        self._index = index
        self._projects = projects
        self._weights = [round(float(weight) * UNITS) for weight in index.weights.split(",")]
        self._tokenizer = open_tokenizer(tx)
        self.rows = _count_revisions(tx, projects)
        texts = small_projects.read_texts(tx, index, projects) if self.rows <= small_projects.ROWS_MAX else None
        # For small projects, the tokens in each column of each row.
        self._tokens = None if texts is None else {row[0]: list(map(self._tokenize, row[1:])) for row in texts}

    @cached_property
    def _total_rows(self) -> int:
        return query_integer(self._tx, "SELECT coalesce(max(id), 0) FROM revision")

    def count_phrases(self, phrases: list[str]) -> list[PhraseCounts]:
        """Count each phrase in the rows that contain it. For a very common phrase, only the latest rows are read."""
        limit = MATCHES_MAX // len(phrases)
        if self._tokens is not None and self.rows < limit:
            return [self._count_in_tokens(self._tokens, phrase, limit) for phrase in phrases]
        if self.rows <= CALLBACK_ROWS_MAX or self.rows < CALLBACK_SHARE * self._total_rows:
            return [self._count_by_callback(phrase, limit) for phrase in phrases]
        listed = [self._list_occurrences(phrase, limit) for phrase in phrases]
        inside = self._keep_inside(set().union(*(rows for columns in listed for rows in columns)), phrases)
        return [
            self._weigh_columns(columns, inside) if columns else self._count_by_callback(phrase, limit)
            for phrase, columns in zip(phrases, listed, strict=True)
        ]

    def read_lengths(self, rows: Collection[int]) -> dict[int, int]:
        if self._tokens is not None:
            return {row: 1 + sum(map(len, self._tokens[row])) for row in rows}  # the project is one more token
        sizes: Any = self._tx.execute(
            "SELECT group_concat(hex(d.sz)) FROM json_each(?) AS j"
            f" LEFT JOIN {self._index.table}_docsize AS d ON d.id = j.value",
            (_encode(list(rows)),),
        ).get.split(",")
        lengths = {size: _sum_varints(bytes.fromhex(size)) for size in set(sizes)}
        return dict(zip(rows, map(lengths.__getitem__, sizes), strict=True))

    def _tokenize(self, text: bytes) -> list[str]:
        if not text:
            return []
        tokens: Any = self._tokenizer(
            text, apsw.FTS5_TOKENIZE_DOCUMENT, None, include_offsets=False, include_colocated=False
        )
        return list(tokens)

    def _find_only_token(self, phrase: str) -> str | None:
        tokens = self._tokenize(phrase.removesuffix(" *").strip('"').encode())
        # The stemmer works on bytes. If it splits a character, the token that Python gets differs from the indexed one.
        if len(tokens) != 1 or "\N{REPLACEMENT CHARACTER}" in tokens[0]:
            return None
        return tokens[0]

    def _count_in_tokens(self, rows: dict[int, list[list[str]]], phrase: str, limit: int) -> PhraseCounts:
        token = self._find_only_token(phrase)
        if token is None:
            return self._count_by_callback(phrase, limit)
        wanted = {token}
        if phrase.endswith("*"):
            wanted = {one for columns in rows.values() for column in columns for one in column if one.startswith(token)}
        counts: dict[int, int] = {}
        for word, (place, weight) in product(wanted, enumerate(self._weights[:-1])):
            for row, columns in rows.items():
                if word in columns[place]:
                    counts[row] = counts.get(row, 0) + weight * columns[place].count(word)
        return PhraseCounts(counts, len(counts))

    def _list_occurrences(self, phrase: str, limit: int) -> list[list[int]]:
        """For each searched column, return the row of each occurrence of the phrase in the entire index.

        The result is empty if there are `limit` or more occurrences, or if the phrase is not a single token.
        """
        token = self._find_only_token(phrase)
        if token is None:
            return []
        terms = "term >= ?1 AND term <= ?1 || x'ff'" if phrase.endswith("*") else "term = ?1"
        lists = ", ".join(f"json_group_array(doc) FILTER (WHERE col = '{name}')" for name in self._index.searched)
        total, *columns = self._tx.execute(
            f"SELECT count(*), {lists} FROM (SELECT doc, col FROM {self._index.table}_instance WHERE {terms} LIMIT ?2)",
            (token, limit),
        ).get
        return [msgspec.json.decode(rows) for rows in columns] if total < limit else []

    def _keep_inside(self, rows: set[int], phrases: list[str]) -> set[int]:
        """Return the rows that belong to the projects. Each row must contain one of the phrases."""
        named = self._projects
        named_rows = self.rows
        # If most projects are included, it is faster to list and exclude the others.
        names_others = 2 * len(named) > query_integer(self._tx, "SELECT count(*) FROM project")
        if names_others:
            named = tuple(self._read_json(_OTHER_PROJECTS, _encode(named)))
            named_rows = self._total_rows - self.rows
        if not rows or not named:
            return rows
        if len(named) > PROJECTS_NAMED_MAX or len(rows) < LOOKUP_SHARE * named_rows:
            matches = self._read_json(
                "SELECT json_group_array(r.id) FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
                " WHERE +r.project_id IN (SELECT value FROM json_each(?))",
                _encode(list(rows)),
                _encode(named),
            )
        else:
            table = self._index.table
            match = full_text.match_phrases(phrases, named, self._index)
            matches = self._read_json(f"SELECT json_group_array(rowid) FROM {table} WHERE {table} MATCH ?", match)
        return rows.difference(matches) if names_others else rows.intersection(matches)

    def _weigh_columns(self, columns: list[list[int]], inside: set[int]) -> PhraseCounts:
        counts: dict[int, int] = {}
        for weight, rows in zip(self._weights, columns, strict=False):
            if rows:
                column_counts = {
                    row: count * weight for row, count in Counter(filter(inside.__contains__, rows)).items()
                }
                counts = (
                    counts
                    | column_counts
                    | {row: column_counts[row] + counts[row] for row in column_counts.keys() & counts}
                    if counts
                    else column_counts
                )
        return PhraseCounts(counts, len(counts))

    def _count_by_callback(self, phrase: str, limit: int) -> PhraseCounts:
        tx = self._tx
        table = self._index.table
        if tx not in _has_callback:
            tx.register_fts5_function("weigh_last_phrase", _weigh_last_phrase)
            count_instances: Any = operator.attrgetter("inst_count")
            tx.register_fts5_function("count_instances", count_instances)
            _has_callback.add(tx)
        bindings: tuple[str, ...]
        names_projects = len(self._projects) <= PROJECTS_NAMED_MAX
        if not names_projects:
            matches = (
                f"{table} AS f CROSS JOIN revision AS r ON r.id = f.rowid"
                f" WHERE f.{table} MATCH ? AND +r.project_id IN (SELECT value FROM json_each(?))"
            )
            bindings = full_text.match_phrases([phrase], None, self._index), _encode(self._projects)
        else:
            matches = f"{table} AS f WHERE f.{table} MATCH ?"
            bindings = (full_text.match_phrases([phrase], self._projects, self._index),)
        weighed = f"weigh_last_phrase({table}, {', '.join(map(str, self._weights))})"
        if set(self._weights[:-1]) == {UNITS}:
            # With equal weights, a total is enough, and no Python code runs. It includes the row's project, if named.
            weighed = f"(count_instances({table}) - {names_projects:d}) * {UNITS}"
        # FTS5 is much slower at skipping other projects' rows backwards.
        order = "DESC" if self.rows > limit else "ASC"
        rows: Any = tx.execute(
            f"SELECT f.rowid, {weighed} FROM {matches} ORDER BY f.rowid {order} LIMIT ?", (*bindings, limit)
        )
        counts = dict(rows)
        is_complete = len(counts) < limit
        return PhraseCounts(
            counts, len(counts) if is_complete else query_integer(tx, f"SELECT count(*) FROM {matches}", bindings)
        )

    def _read_json(self, query: str, *bindings: str) -> list[int]:
        return msgspec.json.decode(self._tx.execute(query, bindings).get, type=list[int])


def _count_revisions(tx: Tx, projects: tuple[int, ...]) -> int:
    """Count the projects' revisions. Counting scans an index, so a large count is cached until its project changes."""
    if (count := small_projects.count_rows(tx, projects, CACHED_ROWS_MIN)) < CACHED_ROWS_MIN:
        return count
    sizes = _sizes.setdefault(tx, {})
    of_file = read_versions(tx, ())
    rows: list[Any] = tx.execute(_VERSIONS, (_encode(projects),)).fetchall()
    for project, *project_versions in rows:
        versions = (*of_file, *project_versions)
        if project not in sizes or sizes[project][0] != versions:
            sizes[project] = (
                versions,
                query_integer(tx, "SELECT count(*) FROM revision WHERE project_id = ?", (project,)),
            )
    return sum(sizes[project][1] for project, *_ in rows)


def _weigh_last_phrase(api: apsw.FTS5ExtensionApi, *weights: Any) -> int:
    """Return the weighted count of the last phrase in a row. The earlier phrases only select projects."""
    return sum(map(operator.mul, weights, map(len, api.phrase_locations(api.phrase_count - 1)), strict=False))


def _sum_varints(packed: bytes) -> int:
    """Sum the column sizes in a row of FTS5's `docsize` table."""
    if packed.isascii():
        return sum(packed)
    total = number = 0
    for byte in packed:
        number = number << 7 | byte & 0x7F
        if byte < 0x80:
            total = total + number
            number = 0
    return total


def _encode(numbers: Collection[int]) -> str:
    return msgspec.json.encode(numbers).decode()
