"""Which projects a caller may see: all of them, or those whose names fit a pattern."""

import unicodedata
from typing import Any

from cortex.base.project_patterns import match_globs, to_glob


class ProjectAccess:
    """Patterns of project names, in which `*` stands for any text and everything else for itself. None means all."""

    def __init__(self, patterns: tuple[str, ...] | None = None) -> None:
        # Names are stored composed, and some systems type patterns apart.
        self.patterns = patterns and tuple(unicodedata.normalize("NFC", pattern) for pattern in patterns)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ProjectAccess) and other.patterns == self.patterns

    def __hash__(self) -> int:
        return hash(self.patterns)

    def __repr__(self) -> str:
        return f"Reach({self.patterns!r})"

    @property
    def limited(self) -> bool:
        """Whether there may be projects beyond it."""
        return self.patterns is not None

    def includes(self, project: str) -> bool:
        """Whether a project may be seen, whether or not there is one of that name."""
        return self.patterns is None or match_globs(map(to_glob, self.patterns), project)

    def condition(self, column: str) -> tuple[str, dict[str, Any]]:
        """SQL that holds where `column` names a project that may be seen, and its bindings."""
        if self.patterns is None:
            return "1", {}
        globs = {f"reach_{n}": to_glob(pattern) for n, pattern in enumerate(self.patterns)}
        return "(" + " OR ".join([f"{column} GLOB :{name}" for name in globs] or ["0"]) + ")", globs


EVERYWHERE = ProjectAccess()
