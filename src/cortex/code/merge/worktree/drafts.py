"""Trees that exist only in memory, while a merge is worked out."""

from collections.abc import Callable, Iterable
from functools import partial

from cortex.code.trees.blobs import hash_blob
from cortex.code.trees.model import FileEntry, PathChange
from cortex.code.trees.tree import Tree
from cortex.code.versions.secret_files import is_secret_file
from cortex.errors import NotFound, TooLarge


class DraftTree(Tree):
    """Another tree with some files replaced. Content is read from where it came from, when it is needed."""

    def __init__(self, origin: Tree) -> None:
        super().__init__(f"drafts/{origin.id}", origin.name, "virtual", origin.read_blob)
        self.copy_files(origin)
        self.head = origin.head
        self._origin = origin
        self._readers: dict[str, Callable[[], bytes]] = {}

    def read(self, path: str) -> bytes:
        self.get_entry(path)
        return self._readers[path]() if path in self._readers else self._origin.read(path)

    def put_file(self, path: str, entry: FileEntry, read: Callable[[], bytes]) -> None:
        """Add or replace a file."""
        self.apply([PathChange(path, None, entry)])
        self._readers[path] = read

    def remove_file(self, path: str) -> None:
        """Remove a file, if it is there."""
        self.apply([PathChange(path, None, None)])

    def take_files(self, source: Tree, paths: Iterable[str]) -> None:
        """Make these paths as they are in `source`, present or absent."""
        for path in paths:
            if path in source.files:
                self.put_file(path, source.files[path], partial(source.read, path))
            else:
                self.remove_file(path)

    def replace_content(self, path: str, content: bytes, algorithm: str) -> None:
        """Give an existing file other content."""
        self.put_file(path, FileEntry(hash_blob(content, algorithm), self.files[path].mode), lambda: content)


def read_available(tree: Tree, path: str | None) -> bytes | None:
    """A file's content; None if there is no such file, or its content is too large or gone."""
    try:
        return None if path is None else tree.read(path)
    except (NotFound, TooLarge):
        return None


def read_shareable(tree: Tree, path: str | None) -> bytes | None:
    """Like `read_available`, and None for a secrets file."""
    content = read_available(tree, path)
    return None if path is None or content is None or is_secret_file(path, content) else content
