"""Snippets of search results, with the positions of the matching words."""

import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate
from typing import Any

import apsw

from cortex.base import excerpts, limits
from cortex.base.excerpts import Focus
from cortex.db.connect import Tx
from cortex.memory.facts import shortening
from cortex.memory.index import unspaced
from cortex.memory.index.full_text import Query, open_tokenizer
from cortex.memory.model import Fact

# The text, and the character range [start, end) of each match in it.
Snippet = tuple[str, list[tuple[int, int]]]

# The number of characters shown before the first match, if the text is longer than a snippet.
_BEFORE = limits.SNIPPET_CHARS // 4
_ROOM = limits.SNIPPET_CHARS - 2 * len(excerpts.GAP)
# Long texts are scanned without stemming. A word matches a query word if they share a prefix of this length.
_STEM_CHARS_MIN = 3
_ENDING_CHARS = 3
_RAREST_TRIED = 4


class Matcher:
    """Finds a query's words as the index does: by stems, or by character pairs in languages without spaces."""

    def __init__(self, tx: Tx, query: Query) -> None:
        self._tokenizer = open_tokenizer(tx)
        self._stems = {stem for _, _, stem in self._tokenize(" ".join((*query.terms, *query.spellings)))}
        self._prefixes = tuple(stem for prefix in query.prefixes for _, _, stem in self._tokenize(prefix))
        self._query = query

    def make_snippet(self, fact: Fact) -> Snippet:
        """Return the excerpt around the earliest place in a fact's text that has the most query words."""
        text = fact.content
        if len(text) > limits.SNIPPET_CHARS:
            text = _cut_snippet(fact, self.find_focus(text, _ROOM) or Focus(0, _ROOM))
        return text, excerpts.merge_spans(self._find_words(text))

    def list_matches(self, content: str) -> list[str]:
        """Return the matching words, as written, at the place that has the most."""
        spans = self._find_words(content)
        start = _find_best_start(content, spans) if len(content) > limits.SNIPPET_CHARS else 0
        return [
            content[a:b] for a, b in excerpts.merge_spans(spans) if start <= a and b <= start + limits.SNIPPET_CHARS
        ]

    def find_focus(self, content: str, chars: int) -> Focus | None:
        spans = self._find_words(content)
        if not spans:
            return None
        start = _find_best_start(content, spans)
        return Focus(start, start + chars, {content[a:b].lower() for a, b in spans})

    def has_most_words(self, content: str) -> bool:
        """Check whether a text contains at least half of the query's words or character pairs."""
        matched = {content[start:end].lower() for start, end in self._find_words(content)}
        return 2 * len(matched) >= len(unspaced.list_spaced_parts(self._query.terms)) + len(self._query.parts)

    def _find_words(self, content: str) -> list[tuple[int, int]]:
        if len(content) <= limits.SNIPPET_TEXT_CHARS_MAX:
            return self._find_spans(content)
        since = self._find_scan_start(content)
        return [(since + a, since + b) for a, b in self._find_spans(content[since:][: limits.SNIPPET_TEXT_CHARS_MAX])]

    def _find_scan_start(self, content: str) -> int:
        """Return where to start scanning a long text. Only SNIPPET_TEXT_CHARS_MAX characters are tokenised.

        The start is shortly before the rarest query word, since a frequent word says little about where the answer is.
        """
        stems = [term[: max(_STEM_CHARS_MIN, len(term) - _ENDING_CHARS)] for term in self._query.terms]
        stems += [other for other in (*self._query.prefixes, *self._query.spellings) if other not in stems]
        lower = content.lower()
        counts = sorted((count, stem) for stem in (*stems, *self._query.parts) if (count := lower.count(stem)))
        for _, stem in counts[:_RAREST_TRIED]:
            boundary = "" if stem in self._query.parts else r"(?<![^\W_])"
            if first := re.search(boundary + re.escape(stem), content, re.IGNORECASE):
                blank = content.find(" ", max(0, first.start() - _ROOM), first.start())
                return 0 if first.start() < _ROOM else first.start() if blank < 0 else blank + 1
        return (
            next((start for start, _ in self._find_unspaced_spans(content)), 0) if unspaced.contains_any(content) else 0
        )

    def _find_spans(self, text: str) -> list[tuple[int, int]]:
        stems = self._stems
        prefixes = self._prefixes
        spans = [
            (start, end)
            for start, end, stem in self._tokenize(text)
            if stem in stems or (prefixes and stem.startswith(prefixes))
        ]
        if text.isascii():
            return spans
        if spans:
            # Convert byte offsets to character offsets.
            ends = list(accumulate(len(char.encode(errors="replace")) for char in text))
            spans = [(bisect_right(ends, start), bisect_right(ends, end)) for start, end in spans]
        return sorted({*spans, *self._find_unspaced_spans(text)}) if unspaced.contains_any(text) else spans

    def _find_unspaced_spans(self, text: str) -> Iterator[tuple[int, int]]:
        """Yield matching character pairs, including overlapping ones, and matching words next to unspaced text."""
        for match in self._substring_pattern.finditer(text):
            start, end = match.span(1)
            if match[1] in self._query.parts or unspaced.contains_any(
                text[max(0, start - 1) : start] + text[end : end + 1]
            ):
                yield start, end

    @cached_property
    def _substring_pattern(self) -> re.Pattern[str]:
        wanted = dict.fromkeys([*self._query.parts, *unspaced.list_spaced_parts(self._query.terms)])
        return re.compile(f"(?=({'|'.join(map(re.escape, wanted))}))", re.IGNORECASE)

    def _tokenize(self, text: str) -> list[tuple[int, int, str]]:
        tokens: Any = self._tokenizer(
            text.encode(errors="replace"), apsw.FTS5_TOKENIZE_DOCUMENT, None, include_colocated=False
        )
        return list(tokens)


def make_plain_snippet(fact: Fact, start: int = 0) -> Snippet:
    is_short = len(fact.content) <= limits.SNIPPET_CHARS
    return fact.content if is_short else _cut_snippet(fact, Focus(start, start + _ROOM)), []


def _cut_snippet(fact: Fact, focus: Focus) -> str:
    source = shortening.describe_source(fact)
    spans = excerpts.cut_passage(source, lambda part: len(part) <= limits.SNIPPET_CHARS_MAX, focus)
    return excerpts.join_spans(source.text, spans)


def _find_best_start(content: str, spans: list[tuple[int, int]]) -> int:
    """Return the start of the part with the most distinct matched words.

    Ties go to the part whose words are rarest in the text, and then to the one with the most matches.
    """
    best = (0, 0, 0)
    start = 0
    first = 0
    words = [content[a:b].lower() for a, b in spans]
    totals = Counter(words)
    inside = Counter[str]()  # the words from `first` to `last`, which fit in one snippet
    for last, (_, end) in enumerate(spans):
        inside[words[last]] += 1
        while first <= last and end > spans[first][0] + _ROOM - _BEFORE:
            inside[words[first]] -= 1
            if not inside[words[first]]:
                del inside[words[first]]
            first += 1
        merit = (len(inside), -sum(totals[word] for word in inside), inside.total())
        if merit > best:
            best = merit
            start = spans[first][0]
    if start <= _BEFORE:
        return 0
    # Start at a word boundary if there is one.
    blank = content.find(" ", start - _BEFORE, start)
    return start - _BEFORE if blank < 0 else blank + 1
