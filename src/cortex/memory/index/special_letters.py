"""Letters such as ß and ł, which the index keeps although it drops accents, and which of them a database uses.

Looking for a word's other spellings costs one index lookup for each place where such a letter could be. Most databases
have few of the letters or none, so each connection reads every text once and remembers the letters that it has seen.
"""

import unicodedata
from contextlib import closing
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.db.connect import Tx
from cortex.memory.index import small_projects

# Projects below these sizes are scanned at each search.
SCANNED_ROWS_MAX = 750
SCANNED_ROWS_PER_TERM = 200
SCANNED_BYTES_MAX = 512 << 10
# A search of larger projects reads up to this many of the rows that its connection has not seen.
UNSEEN_ROWS_MAX = 1_000

# Each letter with the ways to write it in ASCII, the usual one first.
ASCII_FORMS = {
    "ß": ("ss",), "ł": ("l",), "ø": ("o", "oe"), "æ": ("ae",), "œ": ("oe",), "đ": ("d", "dj"), "ð": ("d",),
    "þ": ("th",), "ı": ("i",), "ħ": ("h",),
}  # fmt: skip
ALL = frozenset(ASCII_FORMS)

# The letters in both cases, and those of them that have an accent.
_LETTER = compile_lazily(f"[{''.join(ASCII_FORMS)}ẞŁØÆŒĐÐÞĦǢǣǼ-ǿ]")
_TEXT = "concat(r.content, r.key, r.tags)"
_IS_LONG_OR_NOT_ASCII = "octet_length(r.content) > :bytes_max OR " + " OR ".join(
    f"length(r.{name}) <> octet_length(r.{name})" for name in ("content", "key", "tags")
)
# The projects' texts that are not plain ASCII, and NULL for each that is too long to check.
_IN_PROJECTS = (
    f"SELECT iif(octet_length(r.content) > :bytes_max, NULL, {_TEXT})"
    f" FROM {small_projects.REVISIONS} WHERE {_IS_LONG_OR_NOT_ASCII}"
)
_IN_ROWS = (
    f"SELECT r.id, {_TEXT} FROM revision AS r WHERE r.id > :after AND r.id <= :last AND ({_IS_LONG_OR_NOT_ASCII})"
    " ORDER BY r.id"
)
# A row id is reused only after all later rows were deleted. While a row has the same `rev`, the earlier rows therefore
# have the same texts, or are gone. A restore changes the epoch.
_STAMP = "SELECT hex(e.epoch) || r.rev FROM vector_epoch AS e, revision AS r WHERE r.id = ?"
_STATE = f"SELECT ({_STAMP}), (SELECT ifnull(max(id), 0) FROM revision)"
_NTH_ROW = "SELECT max(id) FROM (SELECT id FROM revision WHERE id > ? ORDER BY id LIMIT ?)"


class _Seen(NamedTuple):
    """The letters in the rows up to `last`, and the stamp of that row."""

    letters: frozenset[str] = frozenset()
    last: int = 0
    stamp: str | None = None


_seen: WeakKeyDictionary[Tx, _Seen] = WeakKeyDictionary()


def contains_any(text: str) -> bool:
    return not text.isascii() and _LETTER().search(text) is not None


def list_possible(tx: Tx, project_ids: tuple[int, ...] | None, terms: int) -> frozenset[str]:
    """Return the letters that may occur in these projects (None means all). `terms` is the length of the query."""
    seen = _seen.get(tx, _Seen())
    stamp, last = tx.execute(_STATE, (seen.last,)).get
    if stamp != seen.stamp:
        seen = _Seen()
    rows_max = min(SCANNED_ROWS_MAX, terms * SCANNED_ROWS_PER_TERM)
    # If many rows are unseen or there are letters, a scan of small projects is faster.
    if (seen.letters or last - seen.last > rows_max) and _are_small_and_plain(tx, project_ids, rows_max):
        return frozenset()
    if seen.last < last:
        seen = _read_unseen(tx, seen)
        _seen[tx] = seen
    return seen.letters if seen.last == last else ALL


def _are_small_and_plain(tx: Tx, project_ids: tuple[int, ...] | None, rows_max: int) -> bool:
    if project_ids is None or (rows := small_projects.count_rows(tx, project_ids, rows_max)) == rows_max:
        return False
    bindings = {**small_projects.bind_projects(project_ids), "bytes_max": SCANNED_BYTES_MAX // max(1, rows)}
    texts: Any = tx.execute(_IN_PROJECTS, bindings)
    with closing(texts):
        return not any(text is None or contains_any(text) for (text,) in texts)


def _read_unseen(tx: Tx, seen: _Seen) -> _Seen:
    """Add the letters of the next rows, up to UNSEEN_ROWS_MAX rows and about twice SCANNED_BYTES_MAX."""
    last = tx.execute(_NTH_ROW, (seen.last, UNSEEN_ROWS_MAX)).get
    written: set[str] = set()
    size = 0
    texts: Any = tx.execute(
        _IN_ROWS, {"after": seen.last, "last": last, "bytes_max": SCANNED_BYTES_MAX // UNSEEN_ROWS_MAX}
    )
    with closing(texts):
        for row, text in texts:
            if not text.isascii():
                written.update(_LETTER().findall(text))
            size += len(text)
            if size > SCANNED_BYTES_MAX:
                last = row
                break
    letters = {unicodedata.normalize("NFD", letter)[0].lower() for letter in written}
    return _Seen(seen.letters | letters, last, tx.execute(_STAMP, (last,)).get)
