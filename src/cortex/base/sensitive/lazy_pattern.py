"""Regular expressions that are compiled at their first use: most texts need few of them, and hooks start often."""

import functools
import re
from collections.abc import Callable


def compile_lazily(pattern: str, flags: int = 0) -> Callable[[], re.Pattern[str]]:
    """A function that returns the compiled pattern."""
    return functools.cache(lambda: re.compile(pattern, flags))
