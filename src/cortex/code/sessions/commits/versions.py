"""Versions of files as git stores them, and three-way merges of such versions."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from cortex.code.merge.resolution import list_auto_resolved, resolve_all
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.merge_orders import MergeOrder
from cortex.code.sessions.commits.scratch_repository import Entries, ScratchRepository
from cortex.code.trees.tree import Tree
from cortex.git.model import FileEntry


class MergedVersion(NamedTuple):
    """The result of a merge. Unless `is_clean`, theirs won the conflicts."""

    entry: FileEntry | None
    is_clean: bool = True


class VersionMerger:
    """Merges stored versions by their content on disk, so that encrypted and converted files merge as text."""

    def __init__(self, repository: ScratchRepository, files: FileMerger) -> None:
        self.repository = repository
        self.auto_resolved: list[AutoResolution] = []
        self._files = files
        self._contents: dict[tuple[str, FileEntry], bytes | None] = {}

    def store(
        self, tree: Tree, paths: Collection[str], commits: Iterable[Tree], attributes: Entries | None = None
    ) -> dict[str, FileEntry | None]:
        """Return the entries that git would store for a tree's files. One that is in `commits` is already stored."""
        entries = {path: tree.files.get(path) for path in paths}
        listings = [commit.files for commit in commits]
        unknown = [
            path
            for path, entry in entries.items()
            if entry and all(files.get(path) != entry for files in listings) and read_available(tree, path) is not None
        ]
        return entries | self.repository.store_files(tree, unknown, attributes or {})

    def merge(
        self, path: str, base: FileEntry | None, ours: FileEntry | None, theirs: FileEntry | None
    ) -> MergedVersion:
        if base == ours or theirs in {base, ours}:
            return MergedVersion(theirs if base == ours else ours)
        if ours is None or theirs is None:
            return MergedVersion(theirs, is_clean=False)
        mode = ours.mode if base and base.mode == theirs.mode else theirs.mode
        old, own, other = (self._read(path, entry) if entry else b"" for entry in (base, ours, theirs))
        if old is None or own is None or other is None:
            return MergedVersion(theirs, is_clean=False)
        if old == own or other in {old, own}:
            return MergedVersion(FileEntry((theirs if old == own != other else ours).blob, mode))
        merge = self._files.merge(MergeOrder(path, old, own, other))
        if merge is None or any(conflict.kind == "binary" for conflict in merge.conflicts):
            return MergedVersion(theirs, is_clean=False)
        if not merge.conflicts:
            self.auto_resolved += list_auto_resolved(merge, path)
        content = resolve_all(merge, "theirs").content
        assert content is not None, "every conflict was resolved"
        entry = FileEntry(self.repository.store_version(path, content), mode)
        self._contents[path, entry] = content
        return MergedVersion(entry, not merge.conflicts)

    def _read(self, path: str, entry: FileEntry) -> bytes | None:
        if (path, entry) not in self._contents:
            self._contents[path, entry] = self.repository.read_version(path, entry)
        return self._contents[path, entry]
