"""The base class of all trees. A plain `Tree` represents a commit or a virtual tree."""

import hashlib
import os
import posixpath
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from cortex.base.system.name_folding import Fold
from cortex.code.trees.model import SkippedPath, TreeKind
from cortex.code.trees.spelling import Spellings
from cortex.errors import Invalid, NotFound
from cortex.git import paths
from cortex.git.git_layout import real_path
from cortex.git.model import LINK, FileEntry, PathChange, compare_files
from cortex.git.packed_files import PackedFiles, TreeFiles
from cortex.git.program import GitHead

# Returns the content of a blob, or None if neither git nor the workspace database has it.
type ReadBlob = Callable[[str], bytes | None]

_LINKS_MAX = 40


class Tree:
    """A mapping from paths to blobs, which tracks the paths that still need indexing.

    `id` is stable for as long as the tree exists in its workspace. `name` is for display.
    """

    root: Path | None = None
    # The disk's rules for comparing names. None if it compares them exactly.
    fold: Fold | None = None
    # Advice for a file whose content is missing.
    fetch_hint = "fetch it with git"

    def __init__(self, tree_id: str, name: str, kind: TreeKind, read_blob: ReadBlob) -> None:
        self.id = tree_id
        self.name = name
        self.kind = kind
        self.head = GitHead()
        self.files: TreeFiles = {}
        self.unindexed: set[str] = set()
        # The blob that each changed path had before its latest change; None if the path was new.
        self.previous: dict[str, str | None] = {}
        self.read_blob = read_blob
        self._is_indexed = False
        self._digest = 0
        self._spellings: tuple[int, Spellings] | None = None

    @property
    def revision(self) -> str:
        """A digest of all paths, blobs and modes: trees with the same files have the same revision."""
        return f"{self._digest:016x}"

    @property
    def knows_changes(self) -> bool:
        """True if the tree can be compared with its commit."""
        return True

    def apply(self, changes: Iterable[PathChange]) -> None:
        for change in changes:
            self._digest ^= _hash_entry(change.path, self.files.pop(change.path, None))
            self._digest ^= _hash_entry(change.path, change.new)
            if change.new is not None:
                self.files[change.path] = change.new
            self.unindexed.add(change.path)

    def replace_files(self, files: Mapping[str, FileEntry]) -> None:
        if self.files or not isinstance(files, PackedFiles):
            self.apply(compare_files(self.files, files))
            return
        for path, entry in files.items():
            self._digest ^= _hash_entry(path, entry)
        self.assume_files(files, self.revision)

    def copy_files(self, other: Tree) -> None:
        """Copy another tree's files, like `replace_files` but much faster if this tree is empty."""
        if self.files:
            self.replace_files(other.files)
        else:
            self.assume_files(other.files, other.revision)

    def assume_files(self, files: TreeFiles, revision: str) -> None:
        """Fill an empty tree with files whose revision is known."""
        self.files = files.copy()
        self._digest = int(revision, 16)
        if self._is_indexed:
            self.unindexed.update(self.files)

    def start_indexing(self) -> None:
        """Mark all files as not indexed. Most trees are never indexed, so `unindexed` is incomplete until this call."""
        self._is_indexed = True
        self.unindexed = set(self.files)

    def note_previous(self, changes: Iterable[PathChange]) -> None:
        """Record the blobs that these changes replaced, with the most recent change last."""
        for change in changes:
            self.previous.pop(change.path, None)
            self.previous[change.path] = change.old.blob if change.old else None

    def read(self, path: str) -> bytes:
        """Return the exact bytes of a file, or the target of a link. Raises NotFound and TooLarge."""
        content = self.read_blob(self.get_entry(path).blob)
        if content is None:
            raise NotFound(f"the content of {path} in {self.name} is not on this machine", self.fetch_hint)
        return content

    def get_entry(self, path: str) -> FileEntry:
        if path not in self.files:
            raise NotFound(f"there is no file {path} in {self.root or self.name}", "ignored files are left out")
        return self.files[path]

    def locate(self, path: str, start: str = "") -> str:
        """Convert a user's path to a tree path, following links. The path need not exist.

        A relative path starts at the folder `start`. An absolute path that is not below the root is taken as relative
        to the root. Raises Invalid for a path or link that leads outside the tree.
        """
        if "\0" in path:
            raise Invalid("a path cannot contain a NUL character")
        current: str | None = self._strip_root(path) or posixpath.join(start, path.replace(os.sep, "/")).lstrip("/")
        for _ in range(_LINKS_MAX):
            if current is None or (current := posixpath.normpath(current)).partition("/")[0] == "..":
                raise Invalid(f"{path} leads outside the tree", "use a path inside the tree")
            current = self.respell(current)
            link = next((part for part in (current, *paths.ancestors(current)) if self._is_link(part)), None)
            if link is None:
                return "" if current == "." else current
            target = os.fsdecode(self.read(link)) + current.removeprefix(link)
            current = self._strip_root(target) if Path(target).anchor else paths.join(paths.parent(link), target)
        raise Invalid(f"{path} leads into a loop of links")

    def respell(self, path: str) -> str:
        """Return the tree's spelling of a path, if its disk ignores the difference. The path need not exist."""
        if self.fold is None or path in self.files:
            return path
        if self._spellings is None or self._spellings[0] != self._digest:
            self._spellings = self._digest, Spellings(self.files, self.fold)
        spellings = self._spellings[1]
        return spellings.respell_file(path) if spellings.list_files(path) else spellings.respell_folder(path)

    def list_skipped(self) -> list[SkippedPath]:
        return []

    def list_notes(self) -> list[str]:
        return []

    def close(self) -> None:
        """Release watches and processes."""

    def _is_link(self, path: str) -> bool:
        return path in self.files and self.files[path].mode == LINK

    def _strip_root(self, path: str) -> str | None:
        if self.root is None or not Path(path).is_absolute():
            return None
        inside = (full for full in (Path(path), real_path(Path(path))) if full.is_relative_to(self.root))
        return next((full.relative_to(self.root).as_posix() for full in inside), None)


def advance_revision(revision: str, change: PathChange) -> str:
    return f"{int(revision, 16) ^ _hash_entry(change.path, change.old) ^ _hash_entry(change.path, change.new):016x}"


def _hash_entry(path: str, entry: FileEntry | None) -> int:
    if entry is None:
        return 0
    return int.from_bytes(hashlib.blake2b(f"{entry.mode} {entry.blob} {path}".encode(), digest_size=8).digest())
