"""Choose how many examples and cases to run: few by default, and many in `make soak` (CORTEX_TESTS=full)."""

import os
from collections.abc import Callable, Iterable
from itertools import product
from typing import Any

import pytest

PROFILE = "full" if os.environ.get("CORTEX_TESTS") == "full" else "quick"


def examples(quick: int, full: int) -> int:
    """Return the count for the current profile, for tests that set `max_examples` themselves."""
    return full if PROFILE == "full" else quick


def mark_cases(cases: Iterable[tuple[Any, ...]], quick: Callable[..., bool]) -> list[Any]:
    """Turn argument tuples into cases for `parametrize`. Those for which `quick` is false run only in `make soak`."""
    return [pytest.param(*case, marks=() if quick(*case) else pytest.mark.soak) for case in cases]


def sample_product(*axes: Iterable[Any]) -> list[Any]:
    """Return all combinations for `parametrize`. The fewest that contain every value run always, the rest in the soak."""
    columns = [list(axis) for axis in axes]
    rows = range(max(map(len, columns)))
    sample = [tuple(column[row % len(column)] for column in columns) for row in rows]
    return mark_cases(product(*columns), lambda *case: case in sample)
