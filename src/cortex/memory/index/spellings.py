"""Alternative spellings of search words: `strasse` finds Straße, `Łódź` finds lodz, `getUser` finds getUserProfile.

The index drops accents, but keeps letters such as ß and ł and stores an identifier as one word. Spellings are added to
the query instead of the index. That keeps writes cheap and adds no data to erase when a fact is forgotten.
"""

import re
import unicodedata
from collections.abc import Iterator

from msgspec import structs

from cortex.db.connect import Tx
from cortex.memory.index import full_text, special_letters
from cortex.memory.index.full_text import Query
from cortex.memory.index.special_letters import ASCII_FORMS

# Limits on the number of words to respell, their length, and the spellings per word.
WORDS_MAX = 16
WORD_CHARS_MAX = 40
SPELLINGS_MAX = 8

_TO_ASCII = [str.maketrans({letter: forms[which] for letter, forms in ASCII_FORMS.items()}) for which in (0, -1)]
_CAMEL_CASE = re.compile(r"(?<![^\W_])[A-Z]*[a-z][a-z0-9]*[A-Z][A-Za-z0-9]*(?![^\W_])")


def parse_search(tx: Tx, words: str, project_ids: tuple[int, ...] | None) -> Query | None:
    """Build a query like `full_text.parse`, adding alternative spellings that may occur in these projects."""
    parsed = full_text.parse(words, project_ids)
    if parsed is None:
        return None
    typed = dict.fromkeys(name.lower() for name in _CAMEL_CASE.findall(words[: WORDS_MAX * WORD_CHARS_MAX]))
    names = [name for name in typed if name in parsed.terms][:WORDS_MAX]
    # The stemmer also changes prefixes ("getuser" to "getus", "getkey" to "getkei"). Append an e, so that it strips
    # only the e.
    extended = [name for name in names if _has_match(tx, parsed, f'"{name}e" * NOT "{name}"')]
    letters = special_letters.list_possible(tx, project_ids, len(parsed.terms))
    if words.isascii() and not (extended or letters):
        return parsed
    prefixes = [*(f"{name}e" for name in extended), *_respell(tx, parsed, parsed.prefixes, letters)]
    # An exact name is listed twice, so that it ranks above longer names that start with it.
    others = [*extended, *_respell(tx, parsed, parsed.terms, letters)]
    phrases = [parsed.words, *(f'"{word}"' for word in others), *(f'"{prefix}" *' for prefix in prefixes)]
    return structs.replace(
        parsed, words=" OR ".join(phrases), prefixes=(*parsed.prefixes, *prefixes), spellings=tuple(others)
    )


def list_plain_terms(words: str) -> tuple[str, ...] | None:
    """Return a query's terms if a text without special letters can match only by their whole stems, else None."""
    if not words.isascii() or _CAMEL_CASE.search(words[: WORDS_MAX * WORD_CHARS_MAX]):
        return None
    parsed = full_text.parse(words, None)
    return None if parsed is None or parsed.prefixes else parsed.terms


def _respell(tx: Tx, parsed: Query, words: tuple[str, ...], letters: frozenset[str]) -> list[str]:
    if not words:
        return []
    typed = [_drop_accents(word) for word in words[:WORDS_MAX] if len(word) <= WORD_CHARS_MAX]
    plain = dict.fromkeys(word for each in typed for table in _TO_ASCII if (word := each.translate(table)).isascii())
    spellings = list(plain)
    # Usually a single lookup shows that no word has another spelling.
    if _has_prefix(tx, parsed, [start for word in plain for start, _ in _replace_next("", word, letters)]):
        spellings += [spelling for word in plain for spelling in _find_spellings(tx, parsed, word, letters)]
    return [word for word in dict.fromkeys(spellings) if word not in typed]


def _find_spellings(tx: Tx, parsed: Query, word: str, letters: frozenset[str]) -> list[str]:
    """Substitute special letters from left to right, as long as an indexed word has the resulting prefix."""
    candidates = [("", word)]
    for start, rest in candidates:
        if len(candidates) <= SPELLINGS_MAX:
            candidates += [pair for pair in _replace_next(start, rest, letters) if _has_prefix(tx, parsed, [pair[0]])]
    return [start + rest for start, rest in candidates[1 : SPELLINGS_MAX + 1]]


def _replace_next(start: str, rest: str, letters: frozenset[str]) -> Iterator[tuple[str, str]]:
    """For each place in `rest` that may be one of the `letters`, split the word after it and yield both parts."""
    pairs = [(form, letter) for letter, forms in ASCII_FORMS.items() if letter in letters for form in forms]
    for form, letter in pairs:
        at = rest.find(form)
        while at >= 0:
            yield start + rest[:at] + letter, rest[at + len(form) :]
            at = rest.find(form, at + 1)


def _has_prefix(tx: Tx, parsed: Query, prefixes: list[str]) -> bool:
    return bool(prefixes) and _has_match(tx, parsed, " OR ".join(f'"{prefix}" *' for prefix in prefixes))


def _has_match(tx: Tx, parsed: Query, words: str) -> bool:
    asked = structs.replace(parsed, words=words)
    sql = "SELECT 1 FROM revision_fts WHERE revision_fts MATCH ? LIMIT 1"
    return tx.execute(sql, (asked.to_expression(full_text.FACTS),)).fetchone() is not None


def _drop_accents(word: str) -> str:
    if word.isascii():
        return word
    return "".join(char for char in unicodedata.normalize("NFD", word) if not unicodedata.combining(char))
