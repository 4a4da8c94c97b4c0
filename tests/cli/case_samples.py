"""A sample of a cross product of cases."""

from collections.abc import Iterable
from itertools import product
from typing import Any

from sampling import mark_cases


def sample_product(*axes: Iterable[Any]) -> list[Any]:
    """Return all combinations for `parametrize`. The fewest that contain every value run always, the rest in the soak."""
    columns = [list(axis) for axis in axes]
    rows = range(max(map(len, columns)))
    sample = [tuple(column[row % len(column)] for column in columns) for row in rows]
    return mark_cases(product(*columns), lambda *case: case in sample)
