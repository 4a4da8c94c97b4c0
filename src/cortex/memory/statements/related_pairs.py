"""Search for duplicates and conflicts among many statements. The judge sees only a few candidates for each."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from cortex.base import limits
from cortex.memory.search import near_duplicates
from cortex.memory.statements.judge import RELATED_COSINE, Grade, JudgedText, judge_statements
from cortex.memory.statements.parsing import ParsedStatement

# Index each statement under every pair of its rarest terms. Compare it with the last few entries for each pair.
_RARE_TERMS = 3
_CANDIDATES_PER_KEY = 4
# If this many statements differ in one value, they are a list ("room 1 …", "room 2 …") rather than a conflict.
_SERIES_MIN = 5


class StoredVector(NamedTuple):
    """The vector of an entire text, and the name of its embedder."""

    embedder: str
    codes: bytes


def find_related(
    statements: Sequence[JudgedText], vectors: Sequence[StoredVector | None]
) -> Iterator[tuple[int, int, Grade]]:
    """Yield (lower index, higher index, grade) for related statements. `vectors` has one entry per statement."""
    parsed = {place: each.parsed for place, each in enumerate(statements) if each.parsed}
    outlines = {place: _hash_outline(each) for place, each in parsed.items()}
    series = Counter(outline for outline, _ in {(outlines[place], each.stems) for place, each in parsed.items()})
    listed = {place for place, outline in outlines.items() if series[outline] >= _SERIES_MIN}
    cosines = dict(_pair_by_vectors({place: vectors[place] for place in parsed}))
    for one, other in {*cosines, *_pair_by_words(parsed, outlines), *_pair_near_duplicates(statements)}:
        grade = judge_statements(statements[one], statements[other], cosines.get((one, other)))
        is_other_value = grade == "conflicting" and statements[one].is_negated == statements[other].is_negated
        if grade is not None and not (is_other_value and listed.intersection((one, other))):
            yield one, other, grade


def _pair_near_duplicates(statements: Sequence[JudgedText]) -> Iterator[tuple[int, int]]:
    by_minhash: dict[int, list[int]] = defaultdict(list)
    first_by_digest: dict[str, int] = {}
    for place, each in enumerate(statements):
        first = first_by_digest.setdefault(each.digest, place)
        if first != place:
            yield first, place
            continue
        minhashes = near_duplicates.compute_minhashes(each.words)
        hits = Counter(before for minhash in minhashes for before in by_minhash[minhash][-limits.LIKENESS_BUCKET :])
        for before, _ in hits.most_common(limits.LIKENESS_CANDIDATES):
            if near_duplicates.measure_likeness(each.words, statements[before].words) >= near_duplicates.ALIKE:
                yield before, place
        for minhash in minhashes:
            by_minhash[minhash].append(place)


def _hash_outline(statement: ParsedStatement) -> int:
    """Return a hash that is equal for statements that differ only in the values after their subject."""
    subject = statement.terms[: statement.subject_length]
    rest = statement.terms[statement.subject_length :]
    return hash(frozenset([*(term.stem for term in subject), *(term.kind or term.stem for term in rest)]))


def _pair_by_vectors(vectors: Mapping[int, StoredVector | None]) -> Iterator[tuple[tuple[int, int], float]]:
    by_embedder: dict[str, dict[int, bytes]] = defaultdict(dict)
    for place, vector in vectors.items():
        if vector is not None:
            by_embedder[vector.embedder][place] = vector.codes
    for codes in by_embedder.values():
        from cortex.memory.statements.vector_neighbours import find_neighbours

        places = list(codes)
        for one, other, cosine in find_neighbours(list(codes.values()), RELATED_COSINE):
            yield (places[one], places[other]), cosine


def _pair_by_words(statements: Mapping[int, ParsedStatement], outlines: Mapping[int, int]) -> Iterator[tuple[int, int]]:
    counts = Counter(stem for each in statements.values() for stem in each.stems)
    filed: dict[object, list[int]] = defaultdict(list)
    for place, each in statements.items():
        rare = sorted((counts[stem], stem) for stem in each.stems if counts[stem] > 1)[:_RARE_TERMS]
        candidates: set[int] = set()
        for key in (outlines[place], *itertools.combinations([stem for _, stem in rare], 2)):
            candidates.update(filed[key][-_CANDIDATES_PER_KEY:])
            filed[key].append(place)
        for earlier in sorted(candidates):
            yield earlier, place
