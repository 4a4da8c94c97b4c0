"""Full text: how facts are indexed in FTS5, and how what people type becomes a query that cannot break its syntax.

A query is a set of words joined by OR and ranked by bm25: stop words are left out, no operator exists, and each word
reaches SQLite as a quoted string of letters and digits. Scripts that do not part words by spaces (Chinese, Japanese,
Korean, Thai and their like) are indexed as overlapping pairs of characters in a column of their own, and looked up by
the same pairs, joined by OR too: two texts seldom have a whole sentence in common. Words of other languages than
English are also looked up by their stems, as prefixes.
"""

import re
import unicodedata
from typing import Any

from msgspec import Struct

from cortex.base import limits
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.db.connect import Tx
from cortex.retrieval.index import languages, unspaced


class Index(Struct, frozen=True):
    """An FTS5 table with external content: the view that says what it holds, its columns and their weights.

    The last column is the project: a filter, never a merit. `reading` gives the values of a row, which `adding` puts in
    and `removing` takes out.
    """

    table: str
    view: str
    searched: tuple[str, ...]
    weights: str
    reading: str
    adding: str
    removing: str


def _index(table: str, view: str, searched: tuple[str, ...], weights: str) -> Index:
    columns, marks = ", ".join((*searched, "project")), ", ".join("?" * (len(searched) + 2))
    return Index(
        table,
        view,
        searched,
        weights,
        reading=f"SELECT id, {columns} FROM {view} WHERE id = ?",
        adding=f"INSERT INTO {table} (rowid, {columns}) VALUES ({marks})",
        removing=f"INSERT INTO {table} ({table}, rowid, {columns}) VALUES ('delete', {marks})",
    )


# What a fact says, its key and tags beside it.
FACTS = _index("revision_fts", "revision_text", ("content", "labels", "grams"), "1.0, 0.6, 1.0, 0.0")
# A turn of a dialogue with its neighbours.
WINDOWS = _index("window_fts", "window_text", ("content", "grams"), "1.0, 1.0, 0.0")

# As the migrations declare it for both indexes.
TOKENIZER = "porter unicode61 remove_diacritics 2"

_TERM_CHARS_MAX = 256
# Pairs of characters are many more than words.
_PHRASES_MAX = 2 * limits.QUERY_TERMS_MAX
# Accents that follow their letter belong to the word; FTS5 leaves them out.
_WORD = compile_lazily("[^\\W_](?:[^\\W_]|[\u0300-\u036f])*")
_ASCII_WORD = re.compile("[A-Za-z0-9]+")
# In a query also the vowel and tone marks of Thai, Lao, Burmese and Khmer, at which the index splits words.
_QUERY_WORD = compile_lazily("[^\\W_](?:[^\\W_]|[\u0300-\u036f\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff])*")
# Korean letters and Japanese voicing marks, as some systems type them apart. Normalizing a whole text is not linear.
_APART = compile_lazily("[\u1100-\u1112][\u1161-\u1175][\u11a8-\u11c2]?|[\u3040-\u30ff][\u3099\u309a]")
STOP_WORDS = frozenset(
    """
    a about an and are as at be been but by can could did do does for from had has have how i if in into is it its me
    my no not of on or our should so that the their them then there these they this those to was we were what when
    where which who whom why will with would you your
    """.split()  # noqa: SIM905 - a list of quoted words is harder to read
)


class Query(Struct, frozen=True):
    """An FTS5 expression made from a person's words, with what was used and what was left out.

    `parts` are what was looked up of words in unspaced scripts, `prefixes` the stems of words that are not English.
    `spellings` are other ways to write the terms.
    """

    words: str
    project: str
    terms: tuple[str, ...]
    ignored: tuple[str, ...]
    parts: tuple[str, ...] = ()
    prefixes: tuple[str, ...] = ()
    spellings: tuple[str, ...] = ()

    def expression(self, index: Index) -> str:
        """The whole expression for the columns of `index`."""
        return f"{self.project}{{{' '.join(index.searched)}}} : ({self.words})"


def parse(words: str, project_ids: tuple[int, ...] | None) -> Query | None:
    """The query for `words` within the given projects (None: all); None when nothing in `words` can be searched."""
    terms, found, latin = _choose_terms(words)
    if not terms:
        return None
    spaced, parts = _looked_up(terms)
    phrases = [f'"{word}"' for word in spaced] + [_quote_part(part) for part in parts]
    prefixes = tuple(dict.fromkeys(stem for word in spaced if (stem := languages.find_stem(word, latin))))
    phrases += [f'"{prefix}" *' for prefix in prefixes]
    ignored = tuple(word for word in found if word not in terms)
    return Query(" OR ".join(phrases[:_PHRASES_MAX]), _narrow_to(project_ids), terms, ignored, parts, prefixes)


def list_terms(words: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The `terms` and `parts` that `parse` would give, without the work of making a query."""
    terms = _choose_terms(words)[0]
    return terms, () if words.isascii() else _looked_up(terms)[1]


def match_word(word: str, project_ids: tuple[int, ...] | None) -> str | None:
    """The expression that `parse` would give for FACTS, made quickly for a plain word in lower case."""
    is_plain = word.isascii() and word.isalnum() and word.islower() and len(word) <= _TERM_CHARS_MAX
    if is_plain and languages.detect_latin([word], STOP_WORDS) is None:
        return Query(f'"{word}"', _narrow_to(project_ids), (word,), ()).expression(FACTS)
    query = parse(word, project_ids)
    return None if query is None else query.expression(FACTS)


def match_phrases(phrases: list[str], project_ids: tuple[int, ...] | None, index: Index) -> str:
    """The expression for any of these phrases of a query, within the given projects (None: all)."""
    return Query(" OR ".join(phrases), _narrow_to(project_ids), (), ()).expression(index)


def _choose_terms(words: str) -> tuple[tuple[str, ...], dict[str, None], languages.Language | None]:
    """The words to look up, all words, and their language."""
    if words.isascii() and len(words) <= _TERM_CHARS_MAX:
        typed = _ASCII_WORD.findall(words)
        found = dict.fromkeys(map(str.lower, typed))
    else:
        typed = list(dict.fromkeys(_QUERY_WORD().findall(_composed(words))))
        found = dict.fromkeys(_cut(word.lower()) for word in typed)
        found.pop("", None)
    latin = languages.detect_latin(typed, STOP_WORDS)
    stop_words = STOP_WORDS if latin is None else STOP_WORDS | (latin.stop_words - languages.find_acronyms(typed))
    kept = [word for word in found if word not in stop_words and word not in languages.RUSSIAN.stop_words]
    return tuple((kept or list(found))[: limits.QUERY_TERMS_MAX]), found, latin


def _narrow_to(project_ids: tuple[int, ...] | None) -> str:
    return "" if project_ids is None else f"project : ({' OR '.join(f'p{number}' for number in project_ids)}) AND "


def _quote_part(part: str) -> str:
    """The phrase for a character or a pair of an unspaced script."""
    if len(part) == 1:
        return f'"{part}" *'  # the beginning of a pair, or the end of a run
    if len(part) == 2:
        return f'"{part}"'
    return f'"{part[0]} {part[-1]}" *'  # marks between them: the end of one run, and the beginning of the next


def _cut(word: str) -> str:
    """A word as it is looked up: nothing for a very long one, the beginning of a sentence that has no spaces."""
    if len(word) <= _TERM_CHARS_MAX:
        return word
    start = word[:_TERM_CHARS_MAX]
    return start if unspaced.patterns()[0].search(start) else ""


def _looked_up(terms: tuple[str, ...]) -> tuple[list[str], tuple[str, ...]]:
    """The words of these terms, and what is looked up of their runs of unspaced scripts."""
    runs = [run for term in terms if unspaced.holds_any(term) for run in unspaced.patterns()[0].findall(term)]
    return list(dict.fromkeys(unspaced.others(terms))), tuple(unspaced.telling_pairs(runs))


def unspaced_grams(text: str) -> str | None:
    """What the column for unspaced scripts holds: pairs of characters, the last one of each run, words beside them."""
    if text.isascii():
        return None
    text = _composed(text)
    run, part = unspaced.patterns()
    if not run.search(text):
        return None
    pieces: list[str] = []
    for word in _WORD().findall(text):
        if run.search(word):
            for found in part.findall(word):
                pieces += [*unspaced.pairs(found), found[-1]] if run.match(found) else [found]
    return " ".join(pieces) or None


def add(tx: Tx, row_id: int, index: Index = FACTS) -> None:
    """Index a row that was just inserted."""
    # Read first, then inserted as values: INSERT … SELECT makes FTS5 write what it holds in memory each time.
    tx.execute(index.adding, _row(tx, row_id, index))


def add_after(tx: Tx, last_id: int) -> None:
    """Index all revisions that were just inserted after the row `last_id`."""
    columns = ", ".join((*FACTS.searched, "project"))
    tx.execute(
        f"INSERT INTO {FACTS.table} (rowid, {columns}) SELECT id, {columns} FROM {FACTS.view} WHERE id > ?", (last_id,)
    )


def remove(tx: Tx, row_id: int, index: Index = FACTS) -> None:
    """Take a row out of the index, before it or what it refers to goes."""
    tx.execute(index.removing, _row(tx, row_id, index))
    # A savepoint lets FTS5 write what it holds in memory. A row that is removed and indexed again in one go, under
    # `secure-delete`, can leave words of the removed one in the index.
    tx.execute("SAVEPOINT removed; RELEASE removed").fetchall()


def sweep_leftovers(tx: Tx) -> None:
    """Delete words of removed texts that FTS5 leaves behind where it parts its pages.

    It keeps the first word of each page, or its beginning, in a table of its own: also when the page goes, and when the
    word goes and the page stays. Only once what was removed is committed: before, it has not written the removal.
    """
    for index in (FACTS, WINDOWS):
        tx.execute(
            f"DELETE FROM {index.table}_idx WHERE NOT EXISTS"
            f" (SELECT 1 FROM {index.table}_data WHERE id = (segid << 37) + (pgno >> 1))"
        )
        if _parted_by_removed(tx, index):
            tx.execute(f"INSERT INTO {index.table} ({index.table}) VALUES ('optimize')")


def _parted_by_removed(tx: Tx, index: Index) -> bool:
    """Whether a page begins with what is the beginning of no word in the index any more."""
    words = f"temp.{index.table}_word"
    tx.execute(f"CREATE VIRTUAL TABLE IF NOT EXISTS {words} USING fts5vocab (main, {index.table}, row)")
    parting: list[Any] = tx.execute(f"SELECT term FROM {index.table}_idx WHERE length(term) > 1").fetchall()
    for (found,) in parting:
        # The first byte tells the kind of index; what follows may end within a character.
        start = bytes(found)[1:].decode(errors="ignore")
        word = tx.execute(f"SELECT term FROM {words} WHERE term >= ? ORDER BY term LIMIT 1", (start,)).fetchone()
        if word is None or not str(word[0]).startswith(start):
            return True
    return False


def rebuild(tx: Tx) -> None:
    """Make both indexes anew from the facts and their windows."""
    for index in (FACTS, WINDOWS):
        tx.execute(f"INSERT INTO {index.table} ({index.table}) VALUES ('rebuild')")


def check(tx: Tx) -> None:
    """Raise SQLite's corruption error unless the indexes hold exactly what the facts say."""
    for index in (FACTS, WINDOWS):
        tx.execute(f"INSERT INTO {index.table} ({index.table}, rank) VALUES ('integrity-check', 1)")


def _composed(text: str) -> str:
    return text if text.isascii() else _APART().sub(lambda found: unicodedata.normalize("NFC", found[0]), text)


def _row(tx: Tx, row_id: int, index: Index) -> tuple[Any, ...]:
    found = tx.execute(index.reading, (row_id,)).fetchone()
    assert found is not None, f"row {row_id} of {index.view}"
    return tuple(found)
