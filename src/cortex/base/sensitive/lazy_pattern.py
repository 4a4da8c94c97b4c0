"""Regular expressions that are compiled on first use, because most texts need few of them and hooks start often."""

import functools
import re
from collections.abc import Callable


def compile_lazily(pattern: str, flags: int = 0) -> Callable[[], re.Pattern[str]]:
    return functools.cache(lambda: re.compile(pattern, flags))
