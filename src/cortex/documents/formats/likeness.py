"""A rough comparison of two texts by their words, to tell an edited entry from a different one."""

import re

# The share of their words that two versions of one entry have in common, at least.
LIKENESS_MIN = 0.5

_COMPARED_CHARS = 4_000
# In scripts without spaces, each character counts as a word.
_WORD = re.compile(r"[\u0e00-\u0eff\u3040-\u9fff]|[^\W\u0e00-\u0eff\u3040-\u9fff]+")


def split_words(text: str) -> frozenset[str]:
    return frozenset(_WORD.findall(text[:_COMPARED_CHARS].casefold()))


def are_alike(first: str, second: str) -> bool:
    ours = split_words(first)
    theirs = split_words(second)
    return 2 * len(ours & theirs) >= LIKENESS_MIN * (len(ours) + len(theirs))
