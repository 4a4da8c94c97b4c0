"""The paths of a tree by folder and by name, kept up to date one path at a time."""

from bisect import bisect_left
from collections.abc import Iterable

from cortex.git import paths

# Paths are grouped by a hash of their last name, because a list for each name would take 200 bytes a path.
_NAME_BUCKETS = 2_048
_AFTER_SLASH = chr(ord("/") + 1)


class _PathsByName:
    def __init__(self, listed: Iterable[str]) -> None:
        self._buckets: dict[int, list[str]] = {}
        for path in listed:
            self.get_bucket(path).append(path)

    def get_bucket(self, path: str) -> list[str]:
        return self._buckets.setdefault(hash(path.rpartition("/")[2]) % _NAME_BUCKETS, [])

    def find(self, name: str) -> list[str]:
        return sorted(path for path in self.get_bucket(name) if path.rpartition("/")[2] == name)


class FolderIndex:
    """An index of files and folders, for the lookups needed to resolve imports. All results are sorted."""

    def __init__(self, files: Iterable[str]) -> None:
        self._files = sorted(files)
        # These two are built on first use.
        self._files_by_name: _PathsByName | None = None
        self._folders_by_name: _PathsByName | None = None

    def has_folder(self, folder: str) -> bool:
        prefix = f"{folder}/"
        position = bisect_left(self._files, prefix)
        return position < len(self._files) and self._files[position].startswith(prefix)

    def list_files_in(self, folder: str) -> list[str]:
        prefix = paths.join(folder, "")
        position = bisect_left(self._files, prefix)
        files = []
        while position < len(self._files) and (path := self._files[position]).startswith(prefix):
            slash = path.find("/", len(prefix))
            if slash < 0:
                files.append(path)
                position += 1
            else:  # skip this subfolder
                position = bisect_left(self._files, path[:slash] + _AFTER_SLASH)
        return files

    def list_files_named(self, name: str) -> list[str]:
        if self._files_by_name is None:
            self._files_by_name = _PathsByName(self._files)
        return self._files_by_name.find(name)

    def list_folders_named(self, name: str) -> list[str]:
        if self._folders_by_name is None:
            self._folders_by_name = _PathsByName(paths.list_folders(self._files) - {""})
        return self._folders_by_name.find(name)

    def add(self, path: str) -> None:
        position = bisect_left(self._files, path)
        if path not in self._files[position : position + 1]:
            self._note_missing_folder(path)
            self._files.insert(position, path)
            if self._files_by_name:
                self._files_by_name.get_bucket(path).append(path)

    def discard(self, path: str) -> None:
        position = bisect_left(self._files, path)
        if path in self._files[position : position + 1]:
            del self._files[position]
            self._note_missing_folder(path)
            if self._files_by_name:
                self._files_by_name.get_bucket(path).remove(path)

    def _note_missing_folder(self, path: str) -> None:
        """Drop the folder names if this file's folder is about to appear, or has just gone."""
        if "/" in path and not self.has_folder(paths.parent(path)):
            self._folders_by_name = None
