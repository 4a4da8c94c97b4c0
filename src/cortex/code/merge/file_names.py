"""Matching file names against the patterns of lock files and text formats."""

import re
from fnmatch import fnmatchcase

_WILDCARD = re.compile(r"[*?]|\[.*?\]")


def match_name(name: str, pattern: str) -> bool:
    """Match like `fnmatchcase`. Literal parts go first, since compiling every pattern takes longer than most merges."""
    return all(part in name for part in _WILDCARD.split(pattern)) and fnmatchcase(name, pattern)
