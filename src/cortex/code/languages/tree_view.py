"""The resolver's interface to a tree. Paths are relative with forward slashes, and the root folder is ""."""

import posixpath
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Protocol

from cortex.code.units import ParsedFile


class TreeView(Protocol):
    """A tree that does not change during a query. Only `paths` may take time proportional to the tree's size.

    Results may be in any order.
    """

    def paths(self) -> Iterable[str]:
        """Return the paths of all files."""

    def has_file(self, path: str) -> bool:
        """Check whether the tree has this file, whether or not it is source code."""

    def has_folder(self, folder: str) -> bool:
        """Check whether there is any file under this folder."""

    def files_in(self, folder: str) -> Collection[str]:
        """Return the paths of the files directly in a folder."""

    def files_named(self, name: str) -> Collection[str]:
        """Return the paths whose last part is `name`, such as `go.mod`."""

    def folders_named(self, name: str) -> Collection[str]:
        """Return the folders whose last part is `name`."""

    def files_mentioning(self, key: str) -> Collection[str]:
        """Return the files that have this key in their `ParsedFile.mentions`."""

    def form_key(self, path: str) -> Hashable | None:
        """Return a process-wide cache key for a file's intermediate representation, or None if it has none."""

    def read_form(self, path: str) -> bytes:
        """Return a file's `ParsedFile.form`, or empty bytes if it has none."""

    def read_file(self, path: str) -> bytes | None:
        """Return the content of a configuration file, such as `tsconfig.json`, or None if it is missing."""


class MemoryTree:
    """A tree that is held in memory, for tests and benchmark cases."""

    def __init__(self, contents: Mapping[str, bytes], parsed: Mapping[str, ParsedFile]) -> None:
        self.contents = contents
        self.parsed = parsed
        self._folders: defaultdict[str, list[str]] = defaultdict(list)
        self._file_names: defaultdict[str, list[str]] = defaultdict(list)
        self._folder_names: defaultdict[str, set[str]] = defaultdict(set)
        self._mentions: defaultdict[str, list[str]] = defaultdict(list)
        for path in contents:
            folder, name = posixpath.split(path)
            self._folders[folder].append(path)
            self._file_names[name].append(path)
            while folder:
                self._folder_names[posixpath.basename(folder)].add(folder)
                folder = posixpath.dirname(folder)
        for path, file in parsed.items():
            for key in file.mentions:
                self._mentions[key].append(path)

    def paths(self) -> Iterable[str]:
        return self.contents

    def has_file(self, path: str) -> bool:
        return path in self.contents

    def has_folder(self, folder: str) -> bool:
        return not folder or folder in self.folders_named(posixpath.basename(folder))

    def files_in(self, folder: str) -> Collection[str]:
        return self._folders.get(folder, ())

    def files_named(self, name: str) -> Collection[str]:
        return self._file_names.get(name, ())

    def folders_named(self, name: str) -> Collection[str]:
        return self._folder_names.get(name, ())

    def files_mentioning(self, key: str) -> Collection[str]:
        return self._mentions.get(key, ())

    def form_key(self, path: str) -> Hashable | None:
        return self.read_form(path) or None

    def read_form(self, path: str) -> bytes:
        return self.parsed[path].form if path in self.parsed else b""

    def read_file(self, path: str) -> bytes | None:
        return self.contents.get(path)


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
