"""Path arithmetic for finding modules. The root of a tree is the empty string."""

import posixpath
from collections.abc import Iterator


def join_path(*parts: str) -> str:
    """Join and normalise. A result outside the tree starts with `..` or `/`, and so names none of its files."""
    joined = posixpath.normpath(posixpath.join(*parts))
    return "" if joined == "." else joined


def list_ancestors(path: str) -> Iterator[str]:
    """The folders above a path, from the nearest to the root."""
    while path:
        path = path.rpartition("/")[0]
        yield path


def count_shared_folders(first: str, second: str) -> int:
    """How near two paths are: the number of leading folders that they have in common."""
    return len(set(list_ancestors(first)) & set(list_ancestors(second)))
