"""Read from a text index what BM25 needs of some projects: their matching rows, phrase counts and row lengths.

SQLite does the work for each row. There are several ways to read the same numbers, and the choice depends on the size
of other projects. They must agree exactly, so all numbers are integers.
"""

import operator
from collections import Counter
from collections.abc import Collection
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet

import apsw
import msgspec

from cortex.db.connect import Tx, integer
from cortex.memory.change_versions import Versions, read_versions
from cortex.retrieval.index import full_text
from cortex.retrieval.index.full_text import Index

# How many matches are read for one query. Each phrase has an equal share.
MATCHES_MAX = 200_000
# A query names so many projects at most. With more, it is faster to look up the project of each match.
PROJECTS_NAMED_MAX = 20
# The same is faster if the matches are less than this share of the named projects' rows, which a query passes over.
LOOKUP_SHARE = 0.1
# Projects with less than this share of the rows are counted by a callback for each of their own matches. That costs
# about ten times as much as to pass an occurrence in SQLite's list, which includes all other projects.
CALLBACK_SHARE = 0.08
# An occurrence in a column of weight 1 counts so much. That makes all weights integers.
UNITS = 10

_VERSIONS = "SELECT p.id, p.version, p.altered FROM json_each(?) AS j CROSS JOIN project AS p ON p.id = j.value"
_OTHER_PROJECTS = "SELECT json_group_array(id) FROM project WHERE id NOT IN (SELECT value FROM json_each(?))"

_has_callback: WeakSet[Tx] = WeakSet()
# For each connection and project: the versions at which its revisions were counted, and their number.
_sizes: WeakKeyDictionary[Tx, dict[int, tuple[Versions, int]]] = WeakKeyDictionary()


class PhraseCounts(NamedTuple):
    """A phrase's weighted count in each row that was read, and the total number of rows that contain it."""

    by_row: dict[int, int]
    rows: int


class WordCounter:
    """Counts in the rows that some projects have in one index. `rows` is the number of their revisions."""

    def __init__(self, tx: Tx, index: Index, projects: tuple[int, ...]) -> None:
        self._tx, self._index, self._projects = tx, index, projects
        self._weights = [round(float(weight) * UNITS) for weight in index.weights.split(",")]
        name, *arguments = full_text.TOKENIZER.split()
        self._tokenizer = tx.fts5_tokenizer(name, arguments)
        # If the other projects are fewer, it is faster to name those and leave them out.
        self._names_others = 2 * len(projects) > integer(tx, "SELECT count(*) FROM project")
        self._named = tuple(self._read_json(_OTHER_PROJECTS, _encode(projects))) if self._names_others else projects
        self.rows, total = _count_revisions(tx, projects), integer(tx, "SELECT coalesce(max(id), 0) FROM revision")
        self._named_rows = total - self.rows if self._names_others else self.rows
        self._is_small = self.rows < CALLBACK_SHARE * total

    def count_phrases(self, phrases: list[str]) -> list[PhraseCounts]:
        """Count each phrase in the rows that have it. Of a phrase with very many rows, only the latest are read."""
        most = MATCHES_MAX // len(phrases)
        listed = [[] if self._is_small else self._list_occurrences(phrase, most) for phrase in phrases]
        inside = self._keep_inside(set().union(*(rows for columns in listed for rows in columns)), phrases)
        return [
            self._weigh_columns(columns, inside) if columns else self._count_by_callback(phrase, most)
            for phrase, columns in zip(phrases, listed, strict=True)
        ]

    def read_lengths(self, rows: Collection[int]) -> dict[int, int]:
        """The number of tokens in each of these rows."""
        sizes: Any = self._tx.execute(
            "SELECT group_concat(hex(d.sz)) FROM json_each(?) AS j"
            f" LEFT JOIN {self._index.table}_docsize AS d ON d.id = j.value",
            (_encode(list(rows)),),
        ).get.split(",")
        lengths = {size: _sum_varints(bytes.fromhex(size)) for size in set(sizes)}
        return dict(zip(rows, map(lengths.__getitem__, sizes), strict=True))

    def _list_occurrences(self, phrase: str, most: int) -> list[list[int]]:
        """For each searched column, the row of every occurrence in the whole index.

        Empty if there are `most` or more, or if the phrase is not one token.
        """
        text = phrase.removesuffix(" *").strip('"').encode()
        tokens: Any = self._tokenizer(
            text, apsw.FTS5_TOKENIZE_QUERY, None, include_offsets=False, include_colocated=False
        )
        # The stemmer works on bytes. If it cuts a character in two, the token that Python gets is not the indexed one.
        if len(tokens) != 1 or "\N{REPLACEMENT CHARACTER}" in tokens[0]:
            return []
        terms = "term >= ?1 AND term <= ?1 || x'ff'" if phrase.endswith("*") else "term = ?1"
        lists = ", ".join(f"json_group_array(doc) FILTER (WHERE col = '{name}')" for name in self._index.searched)
        total, *columns = self._tx.execute(
            f"SELECT count(*), {lists} FROM (SELECT doc, col FROM {self._index.table}_instance WHERE {terms} LIMIT ?2)",
            (tokens[0], most),
        ).get
        return [msgspec.json.decode(rows) for rows in columns] if total < most else []

    def _keep_inside(self, rows: set[int], phrases: list[str]) -> set[int]:
        """Those of the rows that are in the projects. Each row has one of the phrases."""
        named = self._named
        if not rows or not named:
            return rows
        if len(named) > PROJECTS_NAMED_MAX or len(rows) < LOOKUP_SHARE * self._named_rows:
            found = self._read_json(
                "SELECT json_group_array(r.id) FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
                " WHERE +r.project_id IN (SELECT value FROM json_each(?))",
                _encode(list(rows)),
                _encode(named),
            )
        else:
            table, match = self._index.table, full_text.match_phrases(phrases, named, self._index)
            found = self._read_json(f"SELECT json_group_array(rowid) FROM {table} WHERE {table} MATCH ?", match)
        return rows.difference(found) if self._names_others else rows.intersection(found)

    def _weigh_columns(self, columns: list[list[int]], inside: set[int]) -> PhraseCounts:
        counts: dict[int, int] = {}
        for weight, rows in zip(self._weights, columns, strict=False):
            if rows:
                own = {row: count * weight for row, count in Counter(filter(inside.__contains__, rows)).items()}
                counts = counts | own | {row: own[row] + counts[row] for row in own.keys() & counts} if counts else own
        return PhraseCounts(counts, len(counts))

    def _count_by_callback(self, phrase: str, most: int) -> PhraseCounts:
        tx, table = self._tx, self._index.table
        if tx not in _has_callback:
            tx.register_fts5_function("weigh_last_phrase", _weigh_last_phrase)
            _has_callback.add(tx)
        bindings: tuple[str, ...]
        if len(self._projects) > PROJECTS_NAMED_MAX:
            matches = (
                f"{table} AS f CROSS JOIN revision AS r ON r.id = f.rowid"
                f" WHERE f.{table} MATCH ? AND +r.project_id IN (SELECT value FROM json_each(?))"
            )
            bindings = full_text.match_phrases([phrase], None, self._index), _encode(self._projects)
        else:
            matches = f"{table} AS f WHERE f.{table} MATCH ?"
            bindings = (full_text.match_phrases([phrase], self._projects, self._index),)
        weighed = f"weigh_last_phrase({table}, {', '.join(map(str, self._weights))})"
        rows: Any = tx.execute(
            f"SELECT f.rowid, {weighed} FROM {matches} ORDER BY f.rowid DESC LIMIT ?", (*bindings, most)
        )
        counts = dict(rows)
        is_complete = len(counts) < most
        return PhraseCounts(
            counts, len(counts) if is_complete else integer(tx, f"SELECT count(*) FROM {matches}", bindings)
        )

    def _read_json(self, query: str, *bindings: str) -> list[int]:
        return msgspec.json.decode(self._tx.execute(query, bindings).get, type=list[int])


def _count_revisions(tx: Tx, projects: tuple[int, ...]) -> int:
    """Counting reads an index entry for each revision, so a project is counted again only when it has changed."""
    sizes, of_file = _sizes.setdefault(tx, {}), read_versions(tx, ())
    rows: list[Any] = tx.execute(_VERSIONS, (_encode(projects),)).fetchall()
    for project, *own in rows:
        versions = (*of_file, *own)
        if project not in sizes or sizes[project][0] != versions:
            sizes[project] = versions, integer(tx, "SELECT count(*) FROM revision WHERE project_id = ?", (project,))
    return sum(sizes[project][1] for project, *_ in rows)


def _weigh_last_phrase(api: apsw.FTS5ExtensionApi, *weights: Any) -> int:
    """The phrases before the last one name projects."""
    return sum(map(operator.mul, weights, map(len, api.phrase_locations(api.phrase_count - 1))))


def _sum_varints(packed: bytes) -> int:
    """The sum of the column sizes in a row of FTS5's `docsize` table."""
    total = number = 0
    for byte in packed:
        number = number << 7 | byte & 0x7F
        if byte < 0x80:
            total, number = total + number, 0
    return total


def _encode(numbers: Collection[int]) -> str:
    return msgspec.json.encode(numbers).decode()
