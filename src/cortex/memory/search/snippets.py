"""The part of a fact that a search shows, and where the words that were looked for are in it."""

import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate
from typing import Any

import apsw

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.retrieval.index import unspaced
from cortex.retrieval.index.full_text import Query

# The text, and [start, end) of each match in it, in characters.
Snippet = tuple[str, list[tuple[int, int]]]

_CUT = "…"
# How much of a snippet stands before its first match, where the text is longer than it.
_BEFORE = limits.SNIPPET_CHARS // 4
_ROOM = limits.SNIPPET_CHARS - 2 * len(_CUT)
# How a word of a long text is taken for one of the query without its stem: the same beginning.
_STEM_CHARS_MIN = 3
_ENDING_CHARS = 3
_RAREST_TRIED = 4


class Matcher:
    """Finds the words of a query in texts as the index does: by their stems, in unspaced scripts by pairs."""

    def __init__(self, tx: Tx, asked: Query) -> None:
        # As the index was made (migration 0001).
        self._tokenizer = tx.fts5_tokenizer("porter", ["unicode61", "remove_diacritics", "2"])
        self._stems = {stem for _, _, stem in self._tokens(" ".join((*asked.terms, *asked.spellings)))}
        self._prefixes = tuple(stem for _, _, stem in self._tokens(" ".join(asked.prefixes)))
        self._asked = asked

    def snippet(self, content: str) -> Snippet:
        """The part of a text, of at most SNIPPET_CHARS, that has most of the words; the earliest of several."""
        found = self._find_words(content)
        if len(content) <= limits.SNIPPET_CHARS:
            return content, _joined(found)
        start = _richest(content, found) if found else 0
        text, places = _cut(content, start, found)
        return text, _joined(places)

    def find_start(self, content: str) -> int | None:
        """Where the snippet of a long text begins; None where it has no word of the query."""
        found = self._find_words(content)
        return _richest(content, found) if found else None

    def has_most_words(self, content: str) -> bool:
        """Whether a text has at least half of the words of the query, or of its pairs of characters."""
        found = {content[start:end].lower() for start, end in self._find_words(content)}
        return 2 * len(found) >= len(unspaced.others(self._asked.terms)) + len(self._asked.parts)

    def _find_words(self, content: str) -> list[tuple[int, int]]:
        since = self._since(content) if len(content) > limits.SNIPPET_TEXT_CHARS_MAX else 0
        return [(since + a, since + b) for a, b in self._found(content[since:][: limits.SNIPPET_TEXT_CHARS_MAX])]

    def _since(self, content: str) -> int:
        """Where to begin in a long text, of which only SNIPPET_TEXT_CHARS_MAX are looked at closely.

        Shortly before the word of the query that is rarest in it: a frequent one says little about where the answer is.
        """
        stems = [term[: max(_STEM_CHARS_MIN, len(term) - _ENDING_CHARS)] for term in self._asked.terms]
        stems += [other for other in (*self._asked.prefixes, *self._asked.spellings) if other not in stems]
        lower = content.lower()
        counts = sorted((count, stem) for stem in (*stems, *self._asked.parts) if (count := lower.count(stem)))
        for _, stem in counts[:_RAREST_TRIED]:
            boundary = "" if stem in self._asked.parts else r"(?<![^\W_])"
            if first := re.search(boundary + re.escape(stem), content, re.IGNORECASE):
                blank = content.find(" ", max(0, first.start() - _ROOM), first.start())
                return 0 if first.start() < _ROOM else first.start() if blank < 0 else blank + 1
        return next((start for start, _ in self._unspaced(content)), 0) if unspaced.holds_any(content) else 0

    def _found(self, text: str) -> list[tuple[int, int]]:
        spans = [
            (start, end)
            for start, end, stem in self._tokens(text)
            if stem in self._stems or stem.startswith(self._prefixes)
        ]
        if text.isascii():
            return spans
        if spans:
            # From bytes to characters.
            ends = list(accumulate(len(char.encode(errors="replace")) for char in text))
            spans = [(bisect_right(ends, start), bisect_right(ends, end)) for start, end in spans]
        return sorted({*spans, *self._unspaced(text)}) if unspaced.holds_any(text) else spans

    def _unspaced(self, text: str) -> Iterator[tuple[int, int]]:
        """Pairs of characters, also those that overlap, and words that touch an unspaced script."""
        for found in self._inside.finditer(text):
            start, end = found.span(1)
            if found[1] in self._asked.parts or unspaced.holds_any(
                text[max(0, start - 1) : start] + text[end : end + 1]
            ):
                yield start, end

    @cached_property
    def _inside(self) -> re.Pattern[str]:
        wanted = dict.fromkeys([*self._asked.parts, *unspaced.others(self._asked.terms)])
        return re.compile(f"(?=({'|'.join(map(re.escape, wanted))}))", re.IGNORECASE)

    def _tokens(self, text: str) -> list[tuple[int, int, str]]:
        """Each word with its place in bytes."""
        found: Any = self._tokenizer(
            text.encode(errors="replace"), apsw.FTS5_TOKENIZE_DOCUMENT, None, include_colocated=False
        )
        return list(found)


def _joined(spans: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """The same places, those that overlap or touch as one."""
    joined: list[tuple[int, int]] = []
    for start, end in spans:
        if joined and start <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(end, joined[-1][1])
        else:
            joined.append((start, end))
    return joined


def beginning(content: str, start: int = 0) -> Snippet:
    """The part of a text that begins at `start`, where there is no word to highlight."""
    return _cut(content, start, [])


def _richest(content: str, found: list[tuple[int, int]]) -> int:
    """Where the part begins that has most of the different words that were found.

    Of several the one whose words are rarest in the text, then the one that has them most often.
    """
    best, start, first = (0, 0, 0), 0, 0
    words = [content[a:b].lower() for a, b in found]
    everywhere = Counter(words)
    inside = Counter[str]()  # the words from the first to the last, as far as there is room for them
    for last, (_, end) in enumerate(found):
        inside[words[last]] += 1
        while first <= last and end > found[first][0] + _ROOM - _BEFORE:
            inside[words[first]] -= 1
            if not inside[words[first]]:
                del inside[words[first]]
            first += 1
        merit = (len(inside), -sum(everywhere[word] for word in inside), inside.total())
        if merit > best:
            best, start = merit, found[first][0]
    if start <= _BEFORE:
        return 0
    # From the beginning of a word on, where there is one.
    blank = content.find(" ", start - _BEFORE, start)
    return start - _BEFORE if blank < 0 else blank + 1


def _cut(content: str, start: int, found: list[tuple[int, int]]) -> Snippet:
    cut = content[start : start + _ROOM]
    end = start + len(cut)
    before, after = _CUT if start else "", _CUT if end < len(content) else ""
    shift = len(before) - start
    return f"{before}{cut}{after}", [(a + shift, b + shift) for a, b in found if start <= a and b <= end]
