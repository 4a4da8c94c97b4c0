"""The search for similar symbols. The index supplies candidates, which are then compared by their source."""

import math
import re
from collections import Counter
from collections.abc import Hashable
from typing import NamedTuple

import numpy as np

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_units
from cortex.code.answers.phrases import join_some
from cortex.code.index.terms import list_shape_terms, list_terms
from cortex.code.search.tree_vectors import TreeVectors
from cortex.code.search.unit_table import Mask, Positions, Scores, UnitTable, pick_best, unite_positions
from cortex.code.units import CALLABLE_KINDS, TYPE_KINDS, VARIABLE_KINDS, UnitId
from cortex.errors import Invalid

# The number of candidates from each source (terms, shape, vectors), in addition to the search's limit.
CANDIDATES = 30
SEARCHED_TERMS_MAX = 40
COMPARED_CHARS_MAX = 20_000
STRUCTURE_SHARE = 0.6
MEANING_SHARE = 0.2
SCORE_MIN = 0.2

_TOKENS_IN_RUN = 4
_COMMENT_OR_TOKEN = re.compile(
    r'''""".*?(?:"""|\Z)|/\*.*?(?:\*/|\Z)|(?://|\#\s)[^\n]*|("[^"\n]*"|'[^'\n]*'|\w+|\S)''', re.DOTALL
)
_KEYWORD = re.compile(
    "and|await|break|case|catch|continue|elif|else|except|finally|for|if|in|is|match|new|not|or|raise|return|switch"
    "|throw|try|while|with|yield"
)


class _Fingerprint(NamedTuple):
    """The terms and token sequences of some code. In the sequences, one token replaces all names and literals."""

    terms: Counter[str]
    runs: Counter[tuple[str, ...]]


class SimilarUnits:
    """A search for symbols similar to the one called `name`."""

    def __init__(self, inquiry: Inquiry, table: UnitTable, name: str, allowed: Mask) -> None:
        self._inquiry = inquiry
        self._table = table
        self.subject = _find_subject(inquiry, name)
        self.position = table.find_position(inquiry.view, self.subject)
        self._code = self._read_code(self.subject)
        self._fingerprint = _take_fingerprint(self._code)
        kind = inquiry.get_unit(self.subject).kind
        family = next((kinds for kinds in (CALLABLE_KINDS, TYPE_KINDS, VARIABLE_KINDS) if kind in kinds), {kind})
        self._allowed = allowed & table.mark_kinds(family)

    def list_candidates(self, limit: int) -> Positions:
        """List the symbols that share the most terms with the subject, and those closest to it in shape."""
        counts = self._fingerprint.terms
        # Long terms tend to be rare, and rare terms are both distinctive and fast to look up.
        terms = sorted(counts, key=lambda term: -len(term) * math.sqrt(counts[term]))[:SEARCHED_TERMS_MAX]
        shape = list_shape_terms(self._code.encode())
        return unite_positions(self._pick_matches(terms, limit), self._pick_matches(shape, limit))

    def score_units(self, vectors: TreeVectors | None, limit: int) -> Scores:
        """Return each symbol's similarity, from 0 to 1. An exact copy scores 1."""
        candidates = self.list_candidates(limit)
        cosines = np.full(len(candidates), np.nan, np.float32)
        if vectors and (vector := vectors.read_vector(self.position)):
            candidates = unite_positions(candidates, vectors.find_nearest(vector, self._allowed, CANDIDATES + limit))
            cosines = vectors.measure_cosines(vector, candidates)
        scores = np.zeros(self._table.size, np.float32)
        for position, cosine in self._inquiry.iterate_until_deadline(
            zip(candidates.tolist(), cosines.tolist(), strict=True)
        ):
            other = _take_fingerprint(self._read_code(self._table.list_units(position)[0]))
            score = STRUCTURE_SHARE * _measure_overlap(self._fingerprint.runs, other.runs)
            score += (1 - STRUCTURE_SHARE) * _measure_overlap(self._fingerprint.terms, other.terms)
            if not np.isnan(cosine):
                score += MEANING_SHARE * (cosine - score)
            scores[position] = score if score >= SCORE_MIN else 0
        return scores

    def overlaps(self, unit_id: UnitId) -> bool:
        subject = self._inquiry.get_unit(self.subject)
        unit = self._inquiry.get_unit(unit_id)
        is_same_file = unit_id.path == self.subject.path
        return is_same_file and unit.start_byte < subject.end_byte and subject.start_byte < unit.end_byte

    def _pick_matches(self, terms: list[str], limit: int) -> Positions:
        scores = self._table.score_words(dict.fromkeys(terms, 1.0), with_paths=False).units
        scores *= self._allowed
        return pick_best(scores, CANDIDATES + limit)

    def _read_code(self, unit_id: UnitId) -> str:
        unit = self._inquiry.get_unit(unit_id)
        return "\n".join(self._inquiry.read_lines(unit_id.path)[unit.line - 1 : unit.end_line])[:COMPARED_CHARS_MAX]


def _find_subject(inquiry: Inquiry, name: str) -> UnitId:
    """Find the symbol to compare with. If several share an address, such as overloads, use the longest."""
    places = {unit: inquiry.locate(unit) for unit in find_units(inquiry, name)}
    addresses = list(dict.fromkeys(place.address for place in places.values()))
    if len(addresses) > 1:
        raise Invalid(
            f"ambiguous name: {name} matches {len(addresses):,} symbols", f"use one of {join_some(addresses)}"
        )
    subject = max(places, key=lambda unit: places[unit].end_line - places[unit].line)
    if subject.path not in inquiry.view.sources:
        raise Invalid(f"{subject.path} is not indexed", "name a function or class")
    inquiry.notes.append(f"Compared with {addresses[0]} at line {places[subject].line}.")
    return subject


def _take_fingerprint(code: str) -> _Fingerprint:
    tokens = [
        "name" if (len(token) > 1 or token.isalnum()) and not _KEYWORD.fullmatch(token) else token
        for token in filter(None, _COMMENT_OR_TOKEN.findall(code))
    ]
    runs = (tuple(tokens[start : start + _TOKENS_IN_RUN]) for start in range(len(tokens)))
    return _Fingerprint(Counter(list_terms(code.encode())), Counter(runs))


def _measure_overlap[T: Hashable](first: Counter[T], second: Counter[T]) -> float:
    """Return the Dice coefficient of two multisets."""
    return 2 * (first & second).total() / max(first.total() + second.total(), 1)
