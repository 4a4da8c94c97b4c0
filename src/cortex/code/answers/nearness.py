"""The distance from changed code to the symbols that depend on it, and the order of its tests."""

import heapq
import re
from collections.abc import Iterable, Mapping, Sequence

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.steps import UnitStep
from cortex.code.testing import is_test_code
from cortex.code.units import UnitId

# A match by name alone is further than any chain of known calls.
GUESS_DISTANCE = 1_000
_POSSIBLE_DISTANCE = 3
_WORD = re.compile(r"[A-Z]?[a-z]{3,}|[A-Z]{3,}(?![a-z])")


def measure_distances(origins: Iterable[UnitId], users: Mapping[UnitId, Sequence[UnitStep]]) -> dict[UnitId, int]:
    """Find the shortest distance from any origin to each symbol. `users` has the steps that leave a symbol."""
    distances: dict[UnitId, int] = {}
    pending = sorted((0, origin) for origin in origins)
    while pending:
        distance, unit = heapq.heappop(pending)
        if unit not in distances:
            distances[unit] = distance
            for step in users.get(unit, ()):
                heapq.heappush(pending, (distance + _measure_step(unit, step), step.unit))
    return distances


def order_tests(
    inquiry: Inquiry, tests: Iterable[UnitStep], origins: Iterable[UnitId], distances: Mapping[UnitId, int]
) -> list[UnitStep]:
    """Put the nearest tests first. Among equally near ones, prefer those that are named like the changed code."""
    changed_words = {word for origin in origins for word in _list_words(inquiry, origin)}

    def rank(test: UnitStep) -> tuple[int, int, int]:
        distance = distances.get(test.unit, GUESS_DISTANCE if test.certainty == "possible" else test.depth)
        return distance, -len(changed_words & _list_words(inquiry, test.unit)), test.depth

    return sorted(tests, key=rank)


def _measure_step(source: UnitId, step: UnitStep) -> int:
    if step.is_guess:
        return GUESS_DISTANCE
    if is_test_code(source.path) and is_test_code(step.unit.path):
        return 0  # a test is as near as its helper or fixture
    return _POSSIBLE_DISTANCE if step.certainty == "possible" else 1


def _list_words(inquiry: Inquiry, unit: UnitId) -> set[str]:
    return {word.lower().removesuffix("s") for word in _WORD.findall(inquiry.locate(unit).address)}
