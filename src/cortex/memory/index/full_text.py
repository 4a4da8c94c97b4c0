"""The FTS5 full-text index, and safe conversion of user input into FTS5 queries.

A query is a set of words joined by OR and ranked by BM25. Stop words are dropped and operators are not supported. Each
word is passed as a quoted string of letters and digits. Languages without spaces (such as Chinese, Japanese, Korean and
Thai) are indexed as overlapping character pairs in a separate column. Those pairs are also joined by OR, because two
texts rarely share a whole sentence. Non-English words are also looked up by their stems, as prefixes.
"""

import functools
import re
import threading
import unicodedata
from functools import lru_cache
from typing import Any

import apsw
from msgspec import Struct

from cortex.base import limits
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.db.connect import Tx
from cortex.memory.index import languages, unspaced

_CACHED_WORDS = 1 << 15

# A tokenizer belongs to a connection, which only one thread may use at a time.
_thread = threading.local()


class Index(Struct, frozen=True):
    """An external-content FTS5 table, with its source view, columns and column weights.

    The last column is the project. It is used only for filtering and has no weight. `reading`, `adding` and `removing`
    are the SQL statements that select, index and unindex a row.
    """

    table: str
    view: str
    searched: tuple[str, ...]
    weights: str
    reading: str
    adding: str
    removing: str


def _define_index(table: str, view: str, searched: tuple[str, ...], weights: str) -> Index:
    columns = ", ".join((*searched, "project"))
    marks = ", ".join("?" * (len(searched) + 2))
    return Index(
        table,
        view,
        searched,
        weights,
        reading=f"SELECT id, {columns} FROM {view} WHERE id = ?",
        adding=f"INSERT INTO {table} (rowid, {columns}) VALUES ({marks})",
        removing=f"INSERT INTO {table} ({table}, rowid, {columns}) VALUES ('delete', {marks})",
    )


# Indexes each fact's content, fact key and tags.
FACTS = _define_index("revision_fts", "revision_text", ("content", "labels", "grams"), "1.0, 0.6, 1.0, 0.0")
# Indexes each dialogue turn together with its neighbours.
WINDOWS = _define_index("window_fts", "window_text", ("content", "grams"), "1.0, 1.0, 0.0")
# Indexes the turns of kept conversations, which FACTS leaves out.
TURNS = _define_index("turn_fts", "turn_text", ("content", "grams"), "1.0, 1.0, 0.0")
INDEXES = (FACTS, WINDOWS, TURNS)

# This must match the tokenizer that the migrations declare for the indexes.
TOKENIZER = "porter unicode61 remove_diacritics 2"

# Left alone, FTS5 collects up to 16 small segments, and every 64 commits does enough merging to delay the next writes.
# Its option `crisismerge` would keep fewer, but would also merge the largest segments in a single transaction.
MERGE_ONE_IN = 8
_MERGED_PAGES = 8

_TERM_CHARS_MAX = 256
# A query has many more character pairs than words.
_PHRASES_MAX = 2 * limits.QUERY_TERMS_MAX
# Combining accents are part of the word. FTS5 strips them.
_WORD = compile_lazily("[^\\W_](?:[^\\W_]|[\u0300-\u036f])*")
_ASCII_WORD = re.compile("[A-Za-z0-9]+")
# Query words also include the vowel and tone marks of Thai, Lao, Burmese and Khmer. The index splits words there.
_QUERY_WORD = compile_lazily("[^\\W_](?:[^\\W_]|[\u0300-\u036f\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff])*")
# Matches decomposed Korean letters and Japanese voicing marks. Only these are composed: full NFC is superlinear.
_DECOMPOSED = compile_lazily("[\u1100-\u1112][\u1161-\u1175][\u11a8-\u11c2]?|[\u3040-\u30ff][\u3099\u309a]")
STOP_WORDS = frozenset(
    """
    a about an and are as at be been but by can could did do does for from had has have how i if in into is it its me
    my no not of on or our should so that the their them then there these they this those to was we were what when
    where which who whom why will with would you your
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)


class Query(Struct, frozen=True):
    """An FTS5 expression built from user input, with the words that were used and ignored.

    `parts` are the character pairs from languages without spaces. `prefixes` are the stems of non-English words.
    `spellings` are alternative spellings of the terms.
    """

    words: str
    project: str
    terms: tuple[str, ...]
    ignored: tuple[str, ...]
    parts: tuple[str, ...] = ()
    prefixes: tuple[str, ...] = ()
    spellings: tuple[str, ...] = ()

    def to_expression(self, index: Index) -> str:
        return f"{self.project}{{{' '.join(index.searched)}}} : ({self.words})"


def parse(words: str, project_ids: tuple[int, ...] | None) -> Query | None:
    """Build a query within the projects (None means all). Return None if `words` has nothing searchable."""
    terms, all_words, latin = _choose_terms(words)
    if not terms:
        return None
    spaced, parts = _split_terms(terms)
    phrases = [f'"{word}"' for word in spaced] + [_quote_part(part) for part in parts]
    prefixes = tuple(dict.fromkeys(stem for word in spaced if (stem := languages.find_stem(word, latin))))
    phrases += [f'"{prefix}" *' for prefix in prefixes]
    ignored = tuple(word for word in all_words if word not in terms)
    return Query(
        " OR ".join(phrases[:_PHRASES_MAX]), _build_project_filter(project_ids), terms, ignored, parts, prefixes
    )


def list_terms(words: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    terms = _choose_terms(words)[0]
    return terms, _split_terms(terms)[1]


def list_words(words: str) -> tuple[str, ...]:
    """Return the terms of the query that `parse` would build, followed by its ignored words."""
    terms, all_words, _ = _choose_terms(words)
    return (*terms, *[word for word in all_words if word not in terms])


def match_word(word: str, project_ids: tuple[int, ...] | None) -> str | None:
    """Return the expression that `parse` would produce for FACTS, with a fast path for a plain lowercase word."""
    is_plain = word.isascii() and word.isalnum() and word.islower() and len(word) <= _TERM_CHARS_MAX
    if is_plain and languages.detect_latin([word], STOP_WORDS) is None:
        return Query(f'"{word}"', _build_project_filter(project_ids), (word,), ()).to_expression(FACTS)
    query = parse(word, project_ids)
    return None if query is None else query.to_expression(FACTS)


def match_phrases(phrases: list[str], project_ids: tuple[int, ...] | None, index: Index) -> str:
    """Return an expression that matches any of the phrases within the projects (None means all)."""
    return Query(" OR ".join(phrases), _build_project_filter(project_ids), (), ()).to_expression(index)


@lru_cache(maxsize=1)  # A search parses its query up to three times in a row.
def _choose_terms(words: str) -> tuple[tuple[str, ...], tuple[str, ...], languages.Language | None]:
    if words.isascii() and len(words) <= _TERM_CHARS_MAX:
        typed = _ASCII_WORD.findall(words)
        all_words = dict.fromkeys(map(str.lower, typed))
    else:
        typed = list(dict.fromkeys(_QUERY_WORD().findall(_compose_characters(words))))
        all_words = dict.fromkeys(_limit_word_length(word.lower()) for word in typed)
        all_words.pop("", None)
    latin = languages.detect_latin(typed, STOP_WORDS)
    stop_words = STOP_WORDS if latin is None else STOP_WORDS | (latin.stop_words - languages.find_acronyms(typed))
    content_words = [word for word in all_words if word not in stop_words and word not in languages.RUSSIAN.stop_words]
    return tuple((content_words or list(all_words))[: limits.QUERY_TERMS_MAX]), tuple(all_words), latin


def _build_project_filter(project_ids: tuple[int, ...] | None) -> str:
    return "" if project_ids is None else f"project : ({' OR '.join(f'p{number}' for number in project_ids)}) AND "


def _quote_part(part: str) -> str:
    if len(part) == 1:
        return f'"{part}" *'  # matches the start of a pair, or the last character of a run
    if len(part) == 2:
        return f'"{part}"'
    # the index splits this pair at its vowel or tone marks, so match both halves
    return f'"{part[0]} {part[-1]}" *'


def _limit_word_length(word: str) -> str:
    """Drop an overlong word. If it is a sentence in a language without spaces, truncate it instead."""
    if len(word) <= _TERM_CHARS_MAX:
        return word
    start = word[:_TERM_CHARS_MAX]
    return start if unspaced.compile_patterns()[0].search(start) else ""


def _split_terms(terms: tuple[str, ...]) -> tuple[list[str], tuple[str, ...]]:
    """Split terms into ordinary words and the character pairs of unspaced scripts."""
    if all(map(str.isascii, terms)):
        return list(terms), ()
    runs = [
        run for term in terms if unspaced.contains_any(term) for run in unspaced.compile_patterns()[0].findall(term)
    ]
    return list(dict.fromkeys(unspaced.list_spaced_parts(terms))), tuple(unspaced.list_significant_pairs(runs))


def build_unspaced_grams(text: str) -> str | None:
    """Return the `grams` column: character pairs, each run's last character, and adjoining words in other alphabets."""
    if text.isascii():
        return None
    text = _compose_characters(text)
    run, part = unspaced.compile_patterns()
    if not run.search(text):
        return None
    pieces: list[str] = []
    for word in _WORD().findall(text):
        if run.search(word):
            for piece in part.findall(word):
                pieces += [*unspaced.list_pairs(piece), piece[-1]] if run.match(piece) else [piece]
    return " ".join(pieces) or None


def add(tx: Tx, row_id: int, index: Index = FACTS) -> Index:
    """Index a row, and return the index that took it. A kept turn goes to TURNS instead of FACTS."""
    # Read the row and insert it as values, because INSERT … SELECT makes FTS5 flush its buffer every time.
    index, row = _read_row(tx, row_id, index)
    tx.execute(index.adding, row)
    return index


def add_after(tx: Tx, last_id: int, index: Index = FACTS) -> None:
    columns = ", ".join((*index.searched, "project"))
    tx.execute(
        f"INSERT INTO {index.table} (rowid, {columns}) SELECT id, {columns} FROM {index.view} WHERE id > ?", (last_id,)
    )


def remove(tx: Tx, row_id: int, index: Index = FACTS) -> None:
    """Remove a row from the index. Call this before deleting the row or any data that it refers to."""
    index, row = _read_row(tx, row_id, index)
    tx.execute(index.removing, row)
    # A savepoint makes FTS5 flush its buffer. Without a flush, removing and re-indexing a row under `secure-delete` can
    # leave the old words in the index.
    tx.execute("SAVEPOINT removed; RELEASE removed").fetchall()


def merge_segments(tx: Tx) -> None:
    """Do a small step of merging. Each commit adds a segment, and a query looks up each word in each segment."""
    tx.execute(f"INSERT INTO {FACTS.table} ({FACTS.table}, rank) VALUES ('merge', {_MERGED_PAGES})")


def rebuild(tx: Tx) -> None:
    for index in INDEXES:
        tx.execute(f"INSERT INTO {index.table} ({index.table}) VALUES ('rebuild')")


def check(tx: Tx) -> None:
    """Raise SQLite's corruption error unless the indexes match the facts exactly."""
    for index in INDEXES:
        tx.execute(f"INSERT INTO {index.table} ({index.table}, rank) VALUES ('integrity-check', 1)")


def _compose_characters(text: str) -> str:
    return text if text.isascii() else _DECOMPOSED().sub(lambda found: unicodedata.normalize("NFC", found[0]), text)


def _read_row(tx: Tx, row_id: int, index: Index) -> tuple[Index, tuple[Any, ...]]:
    row = tx.execute(index.reading, (row_id,)).fetchone()
    if row is None and index is FACTS:
        return _read_row(tx, row_id, TURNS)
    assert row is not None, f"row {row_id} of {index.view}"
    return index, tuple(row)


def open_tokenizer(connection: apsw.Connection) -> apsw.FTS5Tokenizer:
    name, *arguments = TOKENIZER.split()
    return connection.fts5_tokenizer(name, arguments)


@functools.lru_cache(_CACHED_WORDS)
def stem_word(word: str) -> str:
    """Return a word's Porter stem, in lower case and without accents. The parts of "built-in" are joined."""
    return "".join(list_stems(word))


def list_stems(text: str) -> list[str]:
    if not hasattr(_thread, "tokenizer"):
        _thread.tokenizer = open_tokenizer(apsw.Connection(":memory:"))
    encoded = text.encode(errors="replace")
    stems: Any = _thread.tokenizer(
        encoded, apsw.FTS5_TOKENIZE_DOCUMENT, None, include_offsets=False, include_colocated=False
    )
    return list(stems)
