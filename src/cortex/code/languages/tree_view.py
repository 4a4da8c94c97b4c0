"""How the resolver sees a tree. Paths are relative, with forward slashes; the root folder is the empty string."""

import posixpath
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import Protocol

from cortex.code.units import ParsedFile


class TreeView(Protocol):
    """A tree that does not change during a question. Only `paths` may take time that grows with the tree.

    Results may come in any order.
    """

    def paths(self) -> Iterable[str]:
        """All files."""

    def has_file(self, path: str) -> bool:
        """Whether the tree has this file, in any language or none."""

    def has_folder(self, folder: str) -> bool:
        """Whether any file lies below this folder."""

    def files_in(self, folder: str) -> Collection[str]:
        """The paths of the files directly in a folder."""

    def files_named(self, name: str) -> Collection[str]:
        """The paths whose last part is `name`, such as `go.mod`."""

    def folders_named(self, name: str) -> Collection[str]:
        """The folders whose last part is `name`."""

    def files_mentioning(self, key: str) -> Collection[str]:
        """The files with this key among their `ParsedFile.mentions`."""

    def form_key(self, path: str) -> Hashable | None:
        """What identifies a file's form in all trees of the process, such as blob id and language; None if absent."""

    def read_form(self, path: str) -> bytes:
        """A file's `ParsedFile.form`; empty if it has none."""

    def read_file(self, path: str) -> bytes | None:
        """The content of a configuration file, such as `tsconfig.json`; None if absent."""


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
