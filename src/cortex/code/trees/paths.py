"""Paths inside a tree: relative to its root, separated by slashes, and "" for the root itself."""

import os
from collections.abc import Container, Iterator

# Cortex prepares a write in a folder whose name begins with this. It is no part of any tree.
STAGING_PREFIX = ".cortex-staging-"


def join(folder: str, name: str) -> str:
    """The path of `name` in `folder`."""
    return f"{folder}/{name}" if folder else name


def parent(path: str) -> str:
    """The folder that holds `path`."""
    return path.rpartition("/")[0]


def ancestors(path: str) -> Iterator[str]:
    """The folders above a path, from the nearest to the root."""
    while path:
        path = parent(path)
        yield path


def is_below(path: str, folders: Container[str]) -> bool:
    """Whether one of `folders` holds the path, at any depth."""
    return any(folder in folders for folder in ancestors(path))


def is_at_or_below(path: str, top: str) -> bool:
    """Whether a path is `top` or lies in that folder."""
    return top in {"", path} or path.startswith(f"{top}/")


def printable(path: str) -> str:
    """The path with bytes that are not UTF-8 written as escapes. Valid paths are returned unchanged."""
    return path if path.isascii() else os.fsencode(path).decode("utf-8", "backslashreplace")
