"""Ranking the units of a tree for a query: an exact name first, then by words and meaning."""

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
# A cosine up to this is worth nothing, and the best of a search is worth 1 if it reaches the second value.
UNRELATED_COSINE = 0.15
CLOSE_COSINE = 0.4
# Likewise for words: where even the best unit has few of the query's words, meaning decides.
CLOSE_WORDS = 0.6
# A unit without a vector is taken to match by meaning this well, relative to its match by words.
ASSUMED_MEANING = 0.6
# The factor for each way in which a unit is less likely to be what was meant: a test, a document, a variable.
SIDE_FACTOR = 0.8
# How many units get their cosine computed, beyond the limit of the search.
NEAREST_CANDIDATES = 1_000
WORD_CANDIDATES = 500

_PROGRAMMING_LANGUAGES = {*WITH_EDGES, "shell", "sql"}
_SIDE_KINDS = [encode_kind(kind) for kind in (*VARIABLE_KINDS, "module")]
_NAME_SEPARATOR = re.compile(r"::|[.#/]")


def weigh_units(table: UnitTable, query: WordQuery) -> Scores:
    """For each unit, the factor on its score."""
    languages = query.languages or _PROGRAMMING_LANGUAGES
    weights = np.ones(table.size, np.float32)
    weights[table.mark_files(lambda file: file.language not in languages)] *= SIDE_FACTOR
    weights[np.isin(table.kinds, _SIDE_KINDS) | table.is_local] *= SIDE_FACTOR
    if "test" not in query.weights:
        weights[table.mark_files(lambda file: file.is_test)] *= SIDE_FACTOR
    return weights


def score_words(table: UnitTable, query: WordQuery, allowed: Mask) -> Scores:
    """The match by words, from 0 to 1."""
    scores: Scores = table.score_words(query.weights, with_paths=True) * allowed
    scores /= scores.max(initial=CLOSE_WORDS)
    return scores


def score_meaning(vectors: TreeVectors, vector: bytes, words: Scores, allowed: Mask, limit: int) -> Scores:
    """The match by meaning, from 0 to 1, of the nearest units and of those with the best `words`."""
    nearest = vectors.find_nearest(vector, allowed, NEAREST_CANDIDATES + limit)
    candidates = np.union1d(nearest, pick_best(words, WORD_CANDIDATES + limit))
    cosines = vectors.measure_cosines(vector, candidates)
    best = np.fmax.reduce(cosines, initial=CLOSE_COSINE)
    measured = ((cosines - UNRELATED_COSINE) / (best - UNRELATED_COSINE)).clip(min=0)
    scores = np.zeros_like(words)
    scores[candidates] = np.where(np.isnan(cosines), ASSUMED_MEANING * words[candidates], measured)
    return scores


def mark_exact_names(inquiry: Inquiry, table: UnitTable, query: str) -> Mask:
    """The units that the query names, as `total`, `Cart.total` or `shop.cart.total` do."""
    *qualifiers, name = _NAME_SEPARATOR.split(query.strip().strip("`").removesuffix("()"))
    named = np.zeros(table.size, np.bool_)
    for unit in inquiry.find_named(name) if name else ():
        place = _NAME_SEPARATOR.split(f"{unit.path}/{inquiry.get_unit(unit).qualified_name}")
        if inquiry.view.language(unit.path) in _PROGRAMMING_LANGUAGES and set(qualifiers) <= set(place):
            named[table.find_position(inquiry.view, unit)] = True
    return named
