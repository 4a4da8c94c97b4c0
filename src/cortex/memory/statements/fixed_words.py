"""A cheap test of whether two texts can have the same normal form."""

import re

from cortex.memory.statements import statement_words as lists

_LETTERS = re.compile(r"[^\W\d_]+")
# Every word or fragment that normalisation can add or remove. "ca" and "wo" are left over from "can't" and "won't".
_REWRITTEN = frozenset(
    _LETTERS.findall(
        repr([lists.NUMBERS, lists.SPELLINGS, lists.PHRASES, lists.SAME_VERBS, lists.PARTICIPLES, lists.PRESENT_FORMS])
    )
).union(lists.ARTICLES, ("is", "are", "get", "gets", "by", "not", "ca", "can", "cannot", "wo", "will"))


def list_fixed_words(text: str) -> frozenset[str]:
    """Return the words that normalisation never changes. Texts with the same normal form have the same set."""
    return frozenset(_LETTERS.findall(text.lower().replace("’", "'").replace("n't", " "))) - _REWRITTEN
