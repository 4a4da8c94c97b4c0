"""Match project names against patterns.

There are two syntaxes, and both are stored, so neither can change. The scope of an agent's signing key is a list of
shell globs with `*`, `?` and `[...]`. In the patterns of an API key only `*` is special: `to_glob` converts them.
"""

import unicodedata
from collections.abc import Iterable
from fnmatch import fnmatchcase

import msgspec


def to_glob(pattern: str) -> str:
    """Convert an API key's pattern to a glob that works with both `match_globs` and SQLite's GLOB."""
    return pattern.replace("[", "[[]").replace("?", "[?]")


def match_globs(globs: Iterable[str], project: str) -> bool:
    """Return whether any glob matches the whole name. Case matters."""
    return any(fnmatchcase(project, glob) for glob in globs)


class MixedAccess(msgspec.Struct, frozen=True):
    """The patterns of a credential that may only read some of its projects.

    If both lists match a project, it is read-only, unless the writable pattern is the narrower one. The access rules of
    a person are additive instead: any writable pattern wins.
    """

    projects: tuple[str, ...]
    read_projects: tuple[str, ...]
    is_additive: bool = False

    def is_read_only(self, project: str) -> bool:
        reading = [pattern for pattern in self.read_projects if _matches(pattern, project)]
        if not reading:
            return False
        writing = [pattern for pattern in self.projects if _matches(pattern, project)]
        if self.is_additive:
            return not writing
        return not any(all(_is_narrower(own, other) for other in reading) for own in writing)


def _matches(pattern: str, project: str) -> bool:
    return match_globs([to_glob(unicodedata.normalize("NFC", pattern))], unicodedata.normalize("NFC", project))


def _is_narrower(pattern: str, other: str) -> bool:
    # Only a wildcard can match a `*`, so a pattern that matches another's text includes all of its projects.
    return _matches(other, pattern) and not _matches(pattern, other)
