"""Path helpers for finding modules. The root of a tree is the empty string."""

import posixpath
from collections.abc import Iterator


def join_path(*parts: str) -> str:
    """Join and normalize paths. A result outside the tree starts with `..` or `/`, so it matches no file."""
    joined = posixpath.normpath(posixpath.join(*parts))
    return "" if joined == "." else joined


def list_ancestors(path: str) -> Iterator[str]:
    """Yield the folders above a path, from the nearest to the root."""
    while path:
        path = path.rpartition("/")[0]
        yield path


def count_shared_folders(first: str, second: str) -> int:
    return len(set(list_ancestors(first)) & set(list_ancestors(second)))
