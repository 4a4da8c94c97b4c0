"""Match project names against patterns.

There are two syntaxes, and both are stored, so neither can change. The scope of an agent's signing key is a list of
shell globs with `*`, `?` and `[...]`. In the patterns of an API key only `*` is special: `to_glob` converts them.
"""

from collections.abc import Iterable
from fnmatch import fnmatchcase


def to_glob(pattern: str) -> str:
    """Convert an API key's pattern to a glob that works with both `match_globs` and SQLite's GLOB."""
    return pattern.replace("[", "[[]").replace("?", "[?]")


def match_globs(globs: Iterable[str], project: str) -> bool:
    """Return whether any glob matches the whole name. Case matters."""
    return any(fnmatchcase(project, glob) for glob in globs)
