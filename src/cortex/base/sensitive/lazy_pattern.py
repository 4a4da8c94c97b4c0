"""Regular expressions that compile on first use. Most texts need few of them, and hooks must start quickly."""

import functools
import re
from collections.abc import Callable


def compile_lazily(pattern: str, flags: int = 0) -> Callable[[], re.Pattern[str]]:
    return functools.cache(lambda: re.compile(pattern, flags))
