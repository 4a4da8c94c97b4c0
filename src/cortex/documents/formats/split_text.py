"""Splitting of long prose: after a sentence if possible, otherwise at a space, otherwise anywhere."""

import re
from collections.abc import Iterator

from cortex.base.sentences import CUT_POINT

# Match at most three closing quotes or brackets. Unbounded repetition could take quadratic time.
_SENTENCE_END = re.compile(CUT_POINT)
_SPACE = re.compile(r"\s")


def split(text: str, chars_max: int) -> Iterator[tuple[int, str]]:
    """Yield stripped pieces of at most `chars_max` characters, each with its offset."""
    start = 0
    while start < len(text):
        end = _find_split_point(text, start, chars_max)
        piece = text[start:end]
        if piece.strip():
            yield start + len(piece) - len(piece.lstrip()), piece.strip()
        start = end


def _find_split_point(text: str, start: int, chars_max: int) -> int:
    if len(text) - start <= chars_max:
        return len(text)
    for boundary in (_SENTENCE_END, _SPACE):
        ends = [found.end() for found in boundary.finditer(text, start, start + chars_max)]
        if ends:
            return ends[-1]
    return start + chars_max
