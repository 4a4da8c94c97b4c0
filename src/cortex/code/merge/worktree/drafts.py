"""In-memory trees that are used while a merge is computed."""

from collections.abc import Callable, Iterable
from functools import partial

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.trees.tree import Tree
from cortex.errors import NotFound, TooLarge
from cortex.git.blobs import hash_blob
from cortex.git.model import FileEntry, PathChange


class DraftTree(Tree):
    """A copy of another tree with some files replaced. Content is read lazily from its source."""

    def __init__(self, origin: Tree) -> None:
        super().__init__(f"drafts/{origin.id}", origin.name, "virtual", origin.read_blob)
        self.copy_files(origin)
        self.head = origin.head
        self.fold = origin.fold
        self._origin = origin
        self._readers: dict[str, Callable[[], bytes]] = {}

    def read(self, path: str) -> bytes:
        self.get_entry(path)
        return self._readers[path]() if path in self._readers else self._origin.read(path)

    def put_file(self, path: str, entry: FileEntry, read: Callable[[], bytes]) -> None:
        self.apply([PathChange(path, None, entry)])
        self._readers[path] = read

    def remove_file(self, path: str) -> None:
        self.apply([PathChange(path, None, None)])

    def take_files(self, source: Tree, paths: Iterable[str]) -> None:
        for path in paths:
            if path in source.files:
                self.put_file(path, source.files[path], partial(source.read, path))
            else:
                self.remove_file(path)

    def replace_content(self, path: str, content: bytes, algorithm: str) -> None:
        self.put_file(path, FileEntry(hash_blob(content, algorithm), self.files[path].mode), lambda: content)


def make_tree(source: Tree, *changes: PathChange) -> Tree:
    """Return a tree with only the new versions of these changes, which reads stored content as `source` does."""
    tree = Tree("", "", "virtual", source.read_blob)
    tree.apply(changes)
    return tree


def read_available(tree: Tree, path: str | None) -> bytes | None:
    """Return a file's content, or None if the file is missing, too large or no longer stored."""
    try:
        return None if path is None else tree.read(path)
    except NotFound, TooLarge:
        return None


def read_shareable(tree: Tree, path: str | None) -> bytes | None:
    """Read like `read_available`, but also return None for a secrets file."""
    content = read_available(tree, path)
    return None if path is None or content is None or is_secret_file(path, content) else content


def read_entry(tree: Tree, entry: FileEntry | None) -> bytes | None:
    """Return the content of any stored version, or None if it is unavailable or too large. A missing file is empty."""
    try:
        return tree.read_blob(entry.blob) if entry else b""
    except TooLarge:
        return None
