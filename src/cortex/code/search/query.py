"""Parsing of a natural-language query into weighted terms, the text to embed and the requested languages."""

import re
from collections import Counter
from itertools import islice, pairwise
from typing import NamedTuple

from cortex.code.index.terms import list_terms
from cortex.code.search.jobs import find_languages
from cortex.memory.index.full_text import STOP_WORDS

TERMS_MAX = 64
# Words such as `to`, `is` and `not` mean little in a sentence, but they distinguish `to_json` from `from_json`.
WEAK_WORD_WEIGHT = 0.3
# Two adjacent words may be one identifier: `is dir` finds `isdir`.
JOINED_WORDS_WEIGHT = 0.3

_QUESTION_WORDS = frozenset({"a", "an", "do", "does", "how", "i", "my", "the", "we", "what", "where", "you", "your"})
_LANGUAGE_NAME = re.compile(
    r"(?<!\S)(?:(?:in|with|using) )?(python|javascript|typescript|golang|java|rust|kotlin|ruby|php|c\+\+|c#)"
    r"(?: ?[23](?:\.\d+)?)?[,:?.]?(?!\S)",
    re.IGNORECASE,
)
_LANGUAGE_SHARE_MIN = 0.1
_TOPIC_WORDS_MIN = 2


class WordQuery(NamedTuple):
    """A parsed query. `languages` are those that it names, and `text` is the query without those names."""

    text: str
    weights: dict[str, float]
    languages: set[str]


def parse_query(query: str, files_by_language: Counter[str]) -> WordQuery:
    """Parse a query. A language name, as in "read a file in python", is a preference if the tree uses that language.

    Otherwise it is an ordinary search term.
    """
    text = query
    languages = set()
    weights: dict[str, float] = {}
    for mention in _LANGUAGE_NAME.finditer(query):
        named = find_languages(mention[1])
        topic = text.replace(mention[0], "", 1).split()
        files = sum(files_by_language[language] for language in named)
        if files > _LANGUAGE_SHARE_MIN * files_by_language.total() and len(topic) >= _TOPIC_WORDS_MIN:
            text = " ".join(topic)
            languages |= named
            weights |= _weigh_terms(mention[1].lower(), WEAK_WORD_WEIGHT)
    words = re.findall(r"\w+", text)
    words = [word for word in words if word.lower() not in _QUESTION_WORDS] or words
    for word in words:
        weights |= _weigh_terms(word, WEAK_WORD_WEIGHT if word.lower() in STOP_WORDS else 1.0)
    for pair in pairwise(words):
        for term in list_terms("".join(pair).lower().encode()):
            weights.setdefault(term, JOINED_WORDS_WEIGHT)
    return WordQuery(text, dict(islice(weights.items(), TERMS_MAX)), languages)


def _weigh_terms(word: str, weight: float) -> dict[str, float]:
    return dict.fromkeys(list_terms(word.encode()), weight)
