"""The terms of a query, the symbols that it names, and their full-text and semantic scores."""

import re
from collections import Counter
from itertools import islice, pairwise
from typing import NamedTuple

import numpy as np

from cortex.code.answers.inquiry import Inquiry
from cortex.code.index.terms import list_terms
from cortex.code.languages.registry import WITH_EDGES
from cortex.code.search.jobs import find_languages
from cortex.code.search.spooled_array import list_blocks
from cortex.code.search.tree_vectors import TreeVectors
from cortex.code.search.unit_table import Mask, Positions, Scores, UnitTable, WordScores, pick_best, unite_positions
from cortex.code.units import VARIABLE_KINDS
from cortex.memory.index.full_text import STOP_WORDS

WORDS_SHARE = 0.4
MEANING_SHARE = 0.6
# A cosine similarity up to UNRELATED_COSINE scores 0. The best one in a search scores 1 if it reaches CLOSE_COSINE.
UNRELATED_COSINE = 0.15
CLOSE_COSINE = 0.4
# The best full-text match scores 1 only if it reaches this value. Weaker matches let the semantic score dominate.
CLOSE_WORDS = 0.6
# The semantic score assumed for a symbol without a vector, relative to its full-text score.
ASSUMED_MEANING = 0.6
# A symbol's score is multiplied by this if it is a test, a document or a variable, once for each that applies.
SIDE_FACTOR = 0.7
_SPELLED_WORDS_MAX = 8
# Exact cosine similarity is computed for this many symbols, in addition to the search's limit.
NEAREST_CANDIDATES = 1_000
WORD_CANDIDATES = 500

_PROGRAMMING_LANGUAGES = {*WITH_EDGES, "shell", "sql"}
_SIDE_KINDS = (*VARIABLE_KINDS, "module")
_WEIGHT_BY_SIDE_COUNT = np.cumprod([1, SIDE_FACTOR, SIDE_FACTOR, SIDE_FACTOR], dtype=np.float32)
_ARTICLES = ("a", "an", "the")
_NAME_SEPARATOR = re.compile(r"::|[.#/]")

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


def weigh_units(table: UnitTable, query: WordQuery, scores: Scores) -> Mask:
    """Lower the scores of tests, documents and variables in place. Return the mask of all other symbols."""
    languages = query.languages or _PROGRAMMING_LANGUAGES
    side_counts = table.mark_kinds(_SIDE_KINDS).view(np.uint8)
    side_counts |= table.is_local.read(slice(0, table.size))
    side_counts += table.spread(~np.fromiter(map(languages.__contains__, table.files.languages), np.bool_))
    if "test" not in query.weights:
        side_counts += table.spread(table.files.is_test)
    for part in list_blocks(table.size):
        scores[part] *= _WEIGHT_BY_SIDE_COUNT[side_counts[part]]
    is_primary: Mask = side_counts == 0
    return is_primary


def score_words(table: UnitTable, query: WordQuery, allowed: Mask) -> WordScores:
    """Return the full-text scores. Those of the symbols are from 0 to 1."""
    scores = table.score_words(query.weights, with_paths=True)
    scores.units *= allowed
    scores.units /= scores.units.max(initial=CLOSE_WORDS)
    return scores


def score_meaning(
    vectors: TreeVectors, vector: bytes, words: Scores, allowed: Mask, limit: int
) -> tuple[Positions, Scores]:
    """Return the nearest symbols and the best full-text matches, with their semantic scores from 0 to 1."""
    nearest = vectors.find_nearest(vector, allowed, NEAREST_CANDIDATES + limit)
    candidates = unite_positions(nearest, pick_best(words, WORD_CANDIDATES + limit))
    cosines = vectors.measure_cosines(vector, candidates)
    best = np.fmax.reduce(cosines, initial=CLOSE_COSINE)
    measured = ((cosines - UNRELATED_COSINE) / (best - UNRELATED_COSINE)).clip(min=0)
    return candidates, np.where(np.isnan(cosines), ASSUMED_MEANING * words[candidates], measured)


def find_names(inquiry: Inquiry, table: UnitTable, text: str, is_primary: Mask) -> list[int]:
    """Find the positions of the symbols that the query names."""
    spelled = [position for position in _find_spelled_names(inquiry, table, text) if is_primary[position]]
    return sorted({*spelled, *_find_exact_names(inquiry, table, text)})


def _find_spelled_names(inquiry: Inquiry, table: UnitTable, query: str) -> list[int]:
    """Find the symbols whose names are the query's words, as `resizeImage` is for "resize an image"."""
    words = [word for word in query.lower().split() if word not in _ARTICLES]
    named = []
    if 1 < len(words) <= _SPELLED_WORDS_MAX:
        snake = "_".join(words)
        pascal = "".join(word.capitalize() for word in words)
        for name in (snake, f"_{snake}", pascal, pascal[0].lower() + pascal[1:]):
            named += [table.find_position(inquiry.view, unit) for unit in inquiry.find_named(name)]
    return named


def _find_exact_names(inquiry: Inquiry, table: UnitTable, query: str) -> list[int]:
    """Find the symbols that the query names exactly, as in `total`, `Cart.total` or `shop.cart.total`."""
    *qualifiers, name = _NAME_SEPARATOR.split(query.strip().strip("`\"'").removesuffix("()"))
    named = []
    for unit in inquiry.find_named(name) if name else ():
        place = _NAME_SEPARATOR.split(f"{unit.path}/{inquiry.get_unit(unit).qualified_name}")
        if inquiry.view.language(unit.path) in _PROGRAMMING_LANGUAGES and set(qualifiers) <= set(place):
            named.append(table.find_position(inquiry.view, unit))
    return named
