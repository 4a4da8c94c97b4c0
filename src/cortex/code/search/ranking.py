"""Ranking of symbols for a query: exact name matches first, then by full-text and semantic score."""

import re

import numpy as np

from cortex.code.answers.inquiry import Inquiry
from cortex.code.index.documents import encode_kind
from cortex.code.languages.registry import WITH_EDGES
from cortex.code.search.query import WordQuery
from cortex.code.search.tree_vectors import TreeVectors
from cortex.code.search.unit_table import Mask, Scores, UnitTable, pick_best
from cortex.code.units import VARIABLE_KINDS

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
_SIDE_KINDS = [encode_kind(kind) for kind in (*VARIABLE_KINDS, "module")]
_ARTICLES = ("a", "an", "the")
_NAME_SEPARATOR = re.compile(r"::|[.#/]")


def weigh_units(table: UnitTable, query: WordQuery) -> Scores:
    languages = query.languages or _PROGRAMMING_LANGUAGES
    weights = np.ones(table.size, np.float32)
    weights[table.mark_files(lambda file: file.language not in languages)] *= SIDE_FACTOR
    weights[np.isin(table.kinds, _SIDE_KINDS) | table.is_local] *= SIDE_FACTOR
    if "test" not in query.weights:
        weights[table.mark_files(lambda file: file.is_test)] *= SIDE_FACTOR
    return weights


def score_words(table: UnitTable, query: WordQuery, allowed: Mask) -> Scores:
    """Return each symbol's full-text score, from 0 to 1."""
    scores: Scores = table.score_words(query.weights, with_paths=True) * allowed
    scores /= scores.max(initial=CLOSE_WORDS)
    return scores


def score_meaning(vectors: TreeVectors, vector: bytes, words: Scores, allowed: Mask, limit: int) -> Scores:
    """Return the semantic score, from 0 to 1, of the nearest symbols and of the best full-text matches."""
    nearest = vectors.find_nearest(vector, allowed, NEAREST_CANDIDATES + limit)
    candidates = np.union1d(nearest, pick_best(words, WORD_CANDIDATES + limit))
    cosines = vectors.measure_cosines(vector, candidates)
    best = np.fmax.reduce(cosines, initial=CLOSE_COSINE)
    measured = ((cosines - UNRELATED_COSINE) / (best - UNRELATED_COSINE)).clip(min=0)
    scores = np.zeros_like(words)
    scores[candidates] = np.where(np.isnan(cosines), ASSUMED_MEANING * words[candidates], measured)
    return scores


def promote_names(inquiry: Inquiry, table: UnitTable, text: str, scores: Scores, weights: Scores) -> Scores:
    """Apply the weights to the scores, and raise the symbols that the query names.

    These score above 1, functions and types before tests and variables. Without this, a short field would
    outrank a long function of the same name, because full-text scores favor short texts.
    """
    weighted: Scores = scores * weights
    is_primary = weights == 1
    named = _mark_exact_names(inquiry, table, text) & (weights > 0)
    named |= _mark_spelled_names(inquiry, table, text) & is_primary
    weighted[named] = 1 + (weighted[named] + is_primary[named]) / 2
    return weighted


def _mark_spelled_names(inquiry: Inquiry, table: UnitTable, query: str) -> Mask:
    """Mark the symbols whose names are the query's words, as `resizeImage` is for "resize an image"."""
    words = [word for word in query.lower().split() if word not in _ARTICLES]
    named = np.zeros(table.size, np.bool_)
    if 1 < len(words) <= _SPELLED_WORDS_MAX:
        snake, pascal = "_".join(words), "".join(word.capitalize() for word in words)
        for name in (snake, f"_{snake}", pascal, pascal[0].lower() + pascal[1:]):
            named[[table.find_position(inquiry.view, unit) for unit in inquiry.find_named(name)]] = True
    return named


def _mark_exact_names(inquiry: Inquiry, table: UnitTable, query: str) -> Mask:
    """Mark the symbols that the query names exactly, as in `total`, `Cart.total` or `shop.cart.total`."""
    *qualifiers, name = _NAME_SEPARATOR.split(query.strip().strip("`").removesuffix("()"))
    named = np.zeros(table.size, np.bool_)
    for unit in inquiry.find_named(name) if name else ():
        place = _NAME_SEPARATOR.split(f"{unit.path}/{inquiry.get_unit(unit).qualified_name}")
        if inquiry.view.language(unit.path) in _PROGRAMMING_LANGUAGES and set(qualifiers) <= set(place):
            named[table.find_position(inquiry.view, unit)] = True
    return named
