"""Files as git describes them, and the differences between two sets of files."""

from abc import abstractmethod
from collections.abc import Iterable, Mapping, MutableMapping
from typing import Final

from msgspec import Struct

# File modes, as git writes them.
REGULAR: Final = 0o100644
EXECUTABLE: Final = 0o100755
LINK: Final = 0o120000
SUBMODULE: Final = 0o160000


class FileEntry(Struct, frozen=True, gc=False):
    """A file of a tree: git's blob id of its exact bytes, and its mode. The content of a link is its target."""

    blob: str
    mode: int = REGULAR


class PathChange(Struct, frozen=True):
    """A file that differs between two states of a tree. `old` is None if it was added, `new` if it was deleted."""

    path: str
    old: FileEntry | None
    new: FileEntry | None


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
