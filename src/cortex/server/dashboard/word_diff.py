"""The difference between two texts, word by word."""

import re
from difflib import SequenceMatcher
from typing import Literal

from cortex.base.plurals import format_count

# Matching takes quadratic time. Beyond this many tokens between the first and the last change, all count as changed.
COMPARED_TOKENS_MAX = 1_000
_CONTEXT_TOKENS = 40
# Below this share of common words, the matches are accidents that would only break up both texts.
_SIMILARITY_MIN = 0.4
_TOKEN = re.compile(r"\s+|\S+")

Piece = tuple[Literal["same", "removed", "added", "omitted"], str]


def compare_words(old: str, new: str) -> list[Piece]:
    """Return every changed word, with some of the unchanged text around it."""
    before = _TOKEN.findall(old)
    after = _TOKEN.findall(new)
    start = _count_common(before, after)
    end = _count_common(before[start:][::-1], after[start:][::-1])
    pieces = [
        *_shorten_unchanged(before[:start]),
        *_compare_middle(before[start : len(before) - end], after[start : len(after) - end]),
        *_shorten_unchanged(before[len(before) - end :]),
    ]
    return [piece for piece in pieces if piece[1]]


def _count_common(before: list[str], after: list[str]) -> int:
    differences = (place for place, (old, new) in enumerate(zip(before, after, strict=False)) if old != new)
    return next(differences, min(len(before), len(after)))


def _compare_middle(before: list[str], after: list[str]) -> list[Piece]:
    replacement: list[Piece] = [("removed", "".join(before)), ("added", "".join(after))]
    if max(len(before), len(after)) > COMPARED_TOKENS_MAX:
        return replacement
    # As junk, a space matches only next to a matching word.
    matcher = SequenceMatcher(str.isspace, before, after)
    if matcher.ratio() < _SIMILARITY_MIN:
        return replacement
    pieces: list[Piece] = []
    for change, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        if change == "equal":
            pieces += _shorten_unchanged(before[old_start:old_end])
        else:
            pieces += [("removed", "".join(before[old_start:old_end])), ("added", "".join(after[new_start:new_end]))]
    return pieces


def _shorten_unchanged(tokens: list[str]) -> list[Piece]:
    if len(tokens) <= 3 * _CONTEXT_TOKENS:
        return [("same", "".join(tokens))]
    omitted = sum(not token.isspace() for token in tokens[_CONTEXT_TOKENS:-_CONTEXT_TOKENS])
    return [
        ("same", "".join(tokens[:_CONTEXT_TOKENS])),
        ("omitted", format_count(omitted, "unchanged word")),
        ("same", "".join(tokens[-_CONTEXT_TOKENS:])),
    ]
