"""Choose how many examples and cases to run: few by default, and many in `make soak` (CORTEX_TESTS=full)."""

import os
from collections.abc import Callable, Iterable
from typing import Any

import pytest

PROFILE = "full" if os.environ.get("CORTEX_TESTS") == "full" else "quick"


def examples(quick: int, full: int) -> int:
    """Return the count for the current profile, for tests that set `max_examples` themselves."""
    return full if PROFILE == "full" else quick


def mark_cases(cases: Iterable[tuple[Any, ...]], quick: Callable[..., bool]) -> list[Any]:
    """Turn argument tuples into cases for `parametrize`. Those for which `quick` is false run only in `make soak`."""
    return [pytest.param(*case, marks=() if quick(*case) else pytest.mark.soak) for case in cases]
