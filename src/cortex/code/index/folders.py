"""The paths of a tree by folder and by name, kept up to date one path at a time."""

from collections.abc import Iterable

from cortex.code.trees import paths


class FolderIndex:
    """An index of files and folders, for the lookups needed to resolve imports."""

    def __init__(self, files: Iterable[str]) -> None:
        self.files_by_folder: dict[str, set[str]] = {}
        self.files_by_name: dict[str, list[str]] = {}
        self.folders_by_name: dict[str, list[str]] = {}
        # The number of direct children of each folder except the root.
        self.child_counts: dict[str, int] = {}
        for path in files:
            self.add(path)

    def add(self, path: str) -> None:
        folder, _, name = path.rpartition("/")
        siblings = self.files_by_folder.setdefault(folder, set())
        if path in siblings:
            return
        siblings.add(path)
        self.files_by_name.setdefault(name, []).append(path)
        while folder:
            self.child_counts[folder] = self.child_counts.get(folder, 0) + 1
            if self.child_counts[folder] > 1:
                break
            self.folders_by_name.setdefault(folder.rpartition("/")[2], []).append(folder)
            folder = paths.parent(folder)

    def discard(self, path: str) -> None:
        folder = paths.parent(path)
        if path not in self.files_by_folder.get(folder, ()):
            return
        self.files_by_folder[folder].remove(path)
        _remove_by_name(self.files_by_name, path)
        while folder:
            self.child_counts[folder] -= 1
            if self.child_counts[folder]:
                break
            del self.child_counts[folder]
            self.files_by_folder.pop(folder, None)
            _remove_by_name(self.folders_by_name, folder)
            folder = paths.parent(folder)


def _remove_by_name(table: dict[str, list[str]], path: str) -> None:
    name = path.rpartition("/")[2]
    table[name].remove(path)
    if not table[name]:
        del table[name]
