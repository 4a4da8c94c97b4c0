"""Paths inside a tree: relative to its root, separated by slashes, and "" for the root itself."""

import os
from collections.abc import Container, Iterable, Iterator

# Cortex stages a write in a folder whose name begins with this. Such a folder is not part of any tree.
STAGING_PREFIX = ".cortex-staging-"


def join(folder: str, name: str) -> str:
    return f"{folder}/{name}" if folder else name


def parent(path: str) -> str:
    return path.rpartition("/")[0]


def ancestors(path: str) -> Iterator[str]:
    """Yield the folders above a path, from the nearest to the root."""
    while path:
        path = parent(path)
        yield path


def list_folders(files: Iterable[str]) -> set[str]:
    parents = set(map(parent, files))
    return parents.union(*map(ancestors, parents))


def is_below(path: str, folders: Container[str]) -> bool:
    return any(folder in folders for folder in ancestors(path))


def is_at_or_below(path: str, top: str) -> bool:
    return top in {"", path} or path.startswith(f"{top}/")


def printable(path: str) -> str:
    """Escape the bytes of a path that are not UTF-8. Valid paths are returned unchanged."""
    return path if path.isascii() else os.fsencode(path).decode("utf-8", "backslashreplace")
