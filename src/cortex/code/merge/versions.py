"""A container for the three versions in a merge, and the exception that refuses a merge."""

from collections.abc import Callable
from typing import Literal, NamedTuple

from cortex.code.merge.results import ConflictKind

VersionName = Literal["base", "ours", "theirs"]


class Three[T](NamedTuple):
    """One value each for the base and the two sides."""

    base: T
    ours: T
    theirs: T

    def map[U](self, function: Callable[[T], U]) -> Three[U]:
        return Three(function(self.base), function(self.ours), function(self.theirs))

    def get(self, name: VersionName) -> T:
        return self[self._fields.index(name)]

    def are_equal(self) -> bool:
        return self.base == self.ours == self.theirs

    def merge_trivially(self) -> T | None:
        """Return the changed value, or None if the sides changed it differently."""
        if self.theirs in (self.base, self.ours):
            return self.ours
        return self.theirs if self.ours == self.base else None


VERSION_NAMES: Three[VersionName] = Three("base", "ours", "theirs")


class Unmergeable(Exception):
    """A refusal by a merge rule or check. A check sets `subject` to a name or line in the offending changes."""

    def __init__(self, kind: ConflictKind, reason: str, subject: bytes = b"") -> None:
        super().__init__(reason)
        self.kind: ConflictKind = kind
        self.reason = reason
        self.subject = subject
