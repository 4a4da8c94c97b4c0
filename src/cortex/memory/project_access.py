"""The projects that a caller may access: all of them, or those whose names match a pattern."""

import unicodedata
from typing import Any

from cortex.base.project_patterns import match_globs, to_glob


class ProjectAccess:
    """A set of project name patterns, in which `*` is the only wildcard. None allows all projects."""

    def __init__(self, patterns: tuple[str, ...] | None = None) -> None:
        # Project names are stored in NFC, but some systems produce decomposed input.
        self.patterns = patterns and tuple(unicodedata.normalize("NFC", pattern) for pattern in patterns)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ProjectAccess) and other.patterns == self.patterns

    def __hash__(self) -> int:
        return hash(self.patterns)

    def __repr__(self) -> str:
        return f"ProjectAccess({self.patterns!r})"

    @property
    def limited(self) -> bool:
        return self.patterns is not None

    def includes(self, project: str) -> bool:
        """Check whether a project name is accessible. The project need not exist."""
        return self.patterns is None or match_globs(map(to_glob, self.patterns), project)

    def to_sql(self, column: str) -> tuple[str, dict[str, Any]]:
        if self.patterns is None:
            return "1", {}
        globs = {f"reach_{n}": to_glob(pattern) for n, pattern in enumerate(self.patterns)}
        return "(" + " OR ".join([f"{column} GLOB :{name}" for name in globs] or ["0"]) + ")", globs


EVERYWHERE = ProjectAccess()
