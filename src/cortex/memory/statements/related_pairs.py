"""Search for paraphrases and conflicts among many statements. Each is compared with only a few candidates."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cortex.memory.statements.comparison import RELATED_COSINE, ParsedStatement, Relation, compare_statements

# Index each statement under every pair of its rarest terms. Compare it with the last few entries for each pair.
_RARE_TERMS = 3
_CANDIDATES_PER_KEY = 4
# If this many statements differ in one value, they are a list ("room 1 …", "room 2 …") rather than a conflict.
_SERIES_MIN = 5


class StoredVector(NamedTuple):
    """The vector of an entire text, and the id of its embedder."""

    embedder: int
    codes: bytes


def find_related(
    statements: Sequence[ParsedStatement], vectors: Sequence[StoredVector | None]
) -> Iterator[tuple[int, int, Relation]]:
    """Yield (earlier index, later index, relation) for related statements. `vectors` has one entry per statement."""
    cosines = dict(_pair_by_vectors(vectors))
    outlines = [_hash_outline(each) for each in statements]
    by_words = (pair for pair in _pair_by_words(statements, outlines) if pair not in cosines)
    series = Counter(outline for outline, _ in set(zip(outlines, (each.stems for each in statements), strict=True)))
    for one, other in itertools.chain(cosines, by_words):
        relation = compare_statements(statements[one], statements[other], cosines.get((one, other)))
        if relation == "other value" and max(series[outlines[one]], series[outlines[other]]) >= _SERIES_MIN:
            continue
        if relation is not None:
            yield one, other, relation


def _hash_outline(statement: ParsedStatement) -> int:
    """Return a hash that is equal for statements that differ only in the values after their subject."""
    subject, rest = statement.terms[: statement.subject_length], statement.terms[statement.subject_length :]
    return hash(frozenset([*(term.stem for term in subject), *(term.kind or term.stem for term in rest)]))


def _pair_by_vectors(vectors: Sequence[StoredVector | None]) -> Iterator[tuple[tuple[int, int], float]]:
    by_embedder: dict[int, dict[int, bytes]] = defaultdict(dict)
    for place, vector in enumerate(vectors):
        if vector is not None:
            by_embedder[vector.embedder][place] = vector.codes
    for codes in by_embedder.values():
        from cortex.memory.statements.vector_neighbours import find_neighbours

        places = list(codes)
        for one, other, cosine in find_neighbours(list(codes.values()), RELATED_COSINE):
            yield (places[one], places[other]), cosine


def _pair_by_words(statements: Sequence[ParsedStatement], outlines: list[int]) -> Iterator[tuple[int, int]]:
    counts = Counter(stem for each in statements for stem in each.stems)
    filed: dict[object, list[int]] = defaultdict(list)
    for place, each in enumerate(statements):
        rare = sorted((counts[stem], stem) for stem in each.stems if counts[stem] > 1)[:_RARE_TERMS]
        candidates: set[int] = set()
        for key in (outlines[place], *itertools.combinations([stem for _, stem in rare], 2)):
            candidates.update(filed[key][-_CANDIDATES_PER_KEY:])
            filed[key].append(place)
        for earlier in sorted(candidates):
            yield earlier, place
