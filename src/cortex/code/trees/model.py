"""The values that describe trees. Clients import this module, so it imports nothing heavy."""

from abc import abstractmethod
from collections.abc import Iterable, Mapping, MutableMapping
from typing import Final, Literal, TypeAlias

from msgspec import Struct

from cortex.base.plurals import format_count
from cortex.base.result import Result

# File modes, as git writes them.
REGULAR: Final = 0o100644
EXECUTABLE: Final = 0o100755
LINK: Final = 0o120000
SUBMODULE: Final = 0o160000

TreeKind: TypeAlias = Literal["worktree", "folder", "commit", "virtual"]
SkipReason: TypeAlias = Literal[
    "quarantined", "too_large", "minified", "binary", "lfs_pointer", "unreadable", "invalid_name", "repository"
]

_NAMED_FILES_MAX = 3


class FileEntry(Struct, frozen=True, gc=False):
    """A file of a tree: git's blob id of its exact bytes, and its mode. The content of a link is its target."""

    blob: str
    mode: int = REGULAR


class PathChange(Struct, frozen=True):
    """A file that differs between two states of a tree. `old` is None if it was added, `new` if it was deleted."""

    path: str
    old: FileEntry | None
    new: FileEntry | None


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


class ComparableFiles(MutableMapping[str, FileEntry]):
    """Files that can be compared without reading every entry."""

    @abstractmethod
    def list_candidates(self, other: Mapping[str, FileEntry]) -> Iterable[str]:
        """Return each path that may differ in `other`, once."""


def compare_files(old: Mapping[str, FileEntry], new: Mapping[str, FileEntry]) -> list[PathChange]:
    if isinstance(new, ComparableFiles):
        paths = [path for path in new.list_candidates(old) if old.get(path) != new.get(path)]
    else:
        paths = [path for path, entry in new.items() if old.get(path) != entry]
        paths += old.keys() - new.keys()
    return [PathChange(path, old.get(path), new.get(path)) for path in sorted(paths)]


class Worktree(Result, frozen=True):
    """A folder on disk that belongs to a workspace."""

    id: str
    name: str
    root: str
    branch: str | None = None
