"""A container for the three versions in a merge, and the exception that refuses a merge."""

from collections.abc import Callable
from typing import Generic, Literal, NamedTuple, TypeVar

from cortex.code.merge.results import ConflictKind

T_co = TypeVar("T_co", covariant=True)
T = TypeVar("T")

VersionName = Literal["base", "ours", "theirs"]


class Three(NamedTuple, Generic[T_co]):
    """One value each for the base and the two sides."""

    base: T_co
    ours: T_co
    theirs: T_co

    def map(self, function: Callable[[T_co], T]) -> "Three[T]":
        return Three(function(self.base), function(self.ours), function(self.theirs))

    def get(self, name: VersionName) -> T_co:
        return self[self._fields.index(name)]

    def are_equal(self) -> bool:
        return self.base == self.ours == self.theirs

    def merge_trivially(self) -> T_co | None:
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
