"""The values that describe trees. Clients import this module, so it imports nothing heavy."""

from typing import Literal

from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.git.model import PathChange

TreeKind = Literal["worktree", "folder", "commit", "virtual"]
SkipReason = Literal[
    "quarantined", "too_large", "minified", "binary", "lfs_pointer", "unreadable", "invalid_name", "repository"
]

_NAMED_FILES_MAX = 3


class SeenChange(PathChange, frozen=True):
    """A change on disk. `content` is the exact bytes that `new` was computed from, or None if deleted or too large."""

    content: bytes | None = None


class SkippedPath(Result, frozen=True):
    """A path whose code is missing from query results, and the reason."""

    path: str
    reason: SkipReason
    detail: str = ""


class TreeInfo(Result, frozen=True, kw_only=True):
    """The tree that a result describes.

    `revision` is a digest of all its files. `pending` counts source files that are not indexed yet, and `absent`
    those of them whose content is not on this machine.
    """

    workspace: str
    name: str
    kind: TreeKind
    root: str | None = None
    branch: str | None = None
    commit: str | None = None
    revision: str = ""
    files: int = 0
    pending: int = 0
    absent: int = 0
    quarantined: list[str] = []
    notes: list[str] = []

    def describe(self) -> str:
        head = " at ".join(part for part in (self.branch, (self.commit or "")[:8]) if part)
        parts = [quote_path(self.root or f"{self.name} of {self.workspace}") + (f" ({head})" if head else "")]
        if self.pending > self.absent:
            parts.append(f"partial: {format_count(self.pending - self.absent, 'file')} not indexed yet")
        if self.quarantined:
            parts.append(f"quarantined: {name_some(self.quarantined)}")
        return "; ".join([*parts, *self.notes])


def quote_path(path: str) -> str:
    """Quote a path if it has a line break or another control character, so that it fits on one line."""
    return path if path.isprintable() else repr(path)


def name_some(paths: list[str]) -> str:
    more = len(paths) - _NAMED_FILES_MAX
    return ", ".join(map(quote_path, paths[:_NAMED_FILES_MAX])) + (f" and {more:,} more" if more > 0 else "")


class Worktree(Result, frozen=True):
    """A folder on disk that belongs to a workspace."""

    id: str
    name: str
    root: str
    branch: str | None = None
