"""Matching paths that a disk takes for the same, although their letter case or Unicode form differs."""

from collections import defaultdict
from collections.abc import Collection, Iterable

from cortex.base.system.name_folding import Fold
from cortex.git import paths


class Spellings:
    """The files of a tree or of git's index, and their folders, by folded path."""

    def __init__(self, files: Collection[str], fold: Fold) -> None:
        self._fold = fold
        self._files = _group(files, fold)
        self._folders = _group(paths.list_folders(files) - {""}, fold)
        self.has_twins = len(self._files) < len(files)

    def list_files(self, path: str) -> list[str]:
        """Return all spellings of a file. Git can have several, if they were committed on another kind of disk."""
        return self._files.get(self._fold(path), [])

    def respell_file(self, path: str) -> str:
        """Return the known spelling of a file. For an unknown one, use that of its folders."""
        if known := self.list_files(path):
            return path if path in known else known[0]
        return self._respell_parent(path)

    def respell_folder(self, path: str) -> str:
        if known := self._folders.get(self._fold(path)):
            return path if path in known else known[0]
        return self._respell_parent(path)

    def _respell_parent(self, path: str) -> str:
        folder, _, name = path.rpartition("/")
        return f"{self.respell_folder(folder)}/{name}" if folder else name


class FoldedPaths:
    """A set of paths that also contains their other spellings, if there is a `fold`."""

    def __init__(self, members: Iterable[str], fold: Fold | None) -> None:
        self._fold = fold or str
        self._folded = set(map(self._fold, members))

    def __contains__(self, path: object) -> bool:
        return self._fold(str(path)) in self._folded


def pair_spellings(old: Iterable[str], new: Iterable[str], fold: Fold) -> dict[str, str]:
    """Map each old path to the new path that differs from it only in spelling, if each has no other match."""
    after = _group(new, fold)
    return {
        before[0]: after[key][0]
        for key, before in _group(old, fold).items()
        if len(before) == len(after.get(key, ())) == 1 and before != after[key]
    }


def pair_folders(deleted: Iterable[str], added: Iterable[str], fold: Fold) -> dict[str, str]:
    """Map the folders of deleted files to other spellings of them that added files use."""
    return pair_spellings(paths.list_folders(deleted), paths.list_folders(added), fold)


def _group(members: Iterable[str], fold: Fold) -> dict[str, list[str]]:
    groups = defaultdict(list)
    for path in sorted(members):
        groups[fold(path)].append(path)
    return dict(groups)
