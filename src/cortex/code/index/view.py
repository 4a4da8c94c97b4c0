"""The indexed view of one tree, which queries and the resolver read."""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, MutableMapping
from contextlib import suppress
from itertools import chain, compress
from operator import not_
from typing import Any

from cortex.base.progress import Progress
from cortex.base.system import process_memory
from cortex.code.index import blob_data, blob_rows
from cortex.code.index.blob_data import BlobKey
from cortex.code.index.blob_rows import BlobRow
from cortex.code.index.indexer import BlobIndexer, make_key
from cortex.code.languages.component_names import name_component
from cortex.code.languages.registry import find_language_rules
from cortex.code.languages.rules import LanguageRules
from cortex.code.resolve.cache import PROCESS_CACHE
from cortex.code.resolve.resolver import Resolver
from cortex.code.syntax.detection import detect_indexed_language
from cortex.code.trees.model import SkippedPath, TreeInfo, name_some
from cortex.code.trees.tree import Tree
from cortex.code.units import Unit
from cortex.errors import Invalid, NotFound, TooLarge
from cortex.git import paths
from cortex.git.model import LINK, FileEntry, compare_files
from cortex.git.packed_files import PackedFiles, SortedListing, TreeFiles

_CACHED_UNITS_MAX = 8_000
_UNITS_SHARE_MIN = 0.4
_CACHED_NAMES_MAX = 2_000
_CACHED_NAME_FILES_MAX = 200
_LARGE_RUN_FILES = 200
# Files in these languages have no calls, so results need not report that one was skipped.
_LANGUAGES_WITHOUT_CALLS = {None, "json", "yaml", "toml", "html", "css", "sql", "markdown"}

_PAGE_BLOBS = 32

# Paths are grouped by a hash of their last name, because a list for each name would take 200 bytes a path.
_NAME_BUCKETS = 2_048
_AFTER_SLASH = chr(ord("/") + 1)


class IndexedTree:
    """A tree joined with the index. It changes only when `catch_up` is called.

    Lists are sorted by path, so that results do not depend on the order in which files were indexed.
    """

    def __init__(self, workspace: str, tree: Tree, indexer: BlobIndexer) -> None:
        self.tree = tree
        self.db = indexer.file.db
        # Maps each parsed file to the row id of its blob. The next field is the reverse mapping.
        self.sources: MutableMapping[str, int] = {}
        self.paths_by_blob = BlobPaths()
        self.syntax_errors: dict[str, int] = {}
        # A cache for results that depend only on the tree's content. It is cleared on every change.
        self.memo: dict[Hashable, Any] = {}
        # Identifies the current content. It is replaced on every change.
        self.state = object()
        self._workspace = workspace
        self._indexer = indexer
        self.script_languages: dict[str, str] = {}
        self._skipped: dict[str, SkippedPath] = {}
        self._units: dict[int, list[Unit]] = {}
        self._cached_units = 0
        # The blobs that could not be indexed because neither git nor Cortex has their content.
        self._absent_blobs: set[str] = set()
        self._folder_index: FolderIndex | None = None
        self._resolver: Resolver | None = None
        tree.start_indexing()

    @property
    def files(self) -> Mapping[str, FileEntry]:
        """All files of the tree, source code or not."""
        return self.tree.files

    @property
    def resolver(self) -> Resolver:
        PROCESS_CACHE.source_files = len(self.sources)
        if self._resolver is None:
            self._resolver = Resolver(self, self._find_rules)
        return self._resolver

    @property
    def info(self) -> TreeInfo:
        tree = self.tree
        skipped = self.skipped()
        left_out = [file.path for file in skipped if _may_hide_calls(file)]
        notes = tree.list_notes() + ([f"not indexed: {name_some(left_out)}"] if left_out else [])
        if absent := self.list_absent():
            notes.append(f"the content of {name_some(absent)} is not on this machine ({tree.fetch_hint})")
        return TreeInfo(
            workspace=self._workspace,
            name=tree.name,
            kind=tree.kind,
            root=str(tree.root) if tree.root else None,
            branch=tree.head.branch,
            commit=tree.head.commit,
            revision=tree.revision,
            files=len(tree.files),
            pending=len(tree.unindexed),
            quarantined=[file.path for file in skipped if file.reason == "quarantined"],
            absent=len(absent),
            notes=notes,
        )

    def catch_up(self, progress: Progress, deadline: float | None, sibling: IndexedTree | None = None) -> None:
        """Index the changed paths. Those that could not be indexed remain in `tree.unindexed`.

        Files that are identical in `sibling`, another view of this index, are linked without a database lookup.
        """
        if not self.tree.unindexed:
            return
        self.memo.clear()
        self.state = object()
        self._absent_blobs.clear()
        if self._resolver is not None:
            recent_units = self._resolver.recent_units
            self._resolver = None
            self.resolver.recent_units = recent_units
        if not self.sources and isinstance(self.files, PackedFiles):
            self.sources = PackedRows(self.files.listing)
        if sibling is not None:
            self._copy_links(sibling)
        if missing := self._link_indexed():
            if len(missing) >= _LARGE_RUN_FILES:  # free memory for the parser processes
                PROCESS_CACHE.clear()
                process_memory.trim()
            self._indexer.add(missing, self._read_for_index, progress, deadline)
            self._link_indexed()

    def list_absent(self) -> list[str]:
        """Return the files that are not indexed because their content is missing, as in a partial clone."""
        waiting = (path for path in self.tree.unindexed if path in self.files) if self._absent_blobs else ()
        return sorted(path for path in waiting if self.files[path].blob in self._absent_blobs)

    def select_unparsed(self) -> set[str]:
        """Return the files that are not in `sources`."""
        return _select_without_row(self.tree.files, self.sources)

    def drop_caches(self) -> None:
        self.memo.clear()
        self._units = {}
        self._cached_units = 0
        self._resolver = self._folder_index = None

    def keep_only_answers(self) -> None:
        """Drop the caches, except the resolver's most recent results."""
        resolver = self.resolver
        self.drop_caches()
        resolver.keep_only_answers()
        self._resolver = resolver

    def language(self, path: str) -> str | None:
        return self.script_languages.get(path) or detect_indexed_language(path)

    def read(self, path: str) -> bytes:
        """Return the exact bytes of a file. May raise NotFound or TooLarge."""
        return self.tree.read(path)

    def locate(self, path: str, start: str = "") -> str:
        return self.tree.locate(path, start)

    def units(self, path: str) -> list[Unit]:
        """Return a file's symbols by ordinal, or [] if it is not parsed. Do not modify the list, which is shared."""
        blob = self.sources.get(path)
        if blob is None:
            return []
        units = self._units.pop(blob, None)
        if units is None:
            units = blob_rows.read_units(self.db, blob)
            self._cached_units += len(units)
        while self._units and self._cached_units > _CACHED_UNITS_MAX * max(PROCESS_CACHE.share, _UNITS_SHARE_MIN):
            self._cached_units -= len(self._units.pop(next(iter(self._units))))
        self._units[blob] = units
        return units

    def find_units_by_name(self, name: str) -> list[tuple[str, Unit]]:
        return [
            (path, unit) for path in self.find_files_defining(name) for unit in self.units(path) if unit.name == name
        ]

    def list_unit_names(self) -> Iterable[str]:
        return blob_data.list_defined(self.db, self.paths_by_blob)

    def list_most_mentioned(self, limit: int) -> list[tuple[str, int]]:
        """Return the symbol names that the most files mention, with their counts. Identical files count once."""
        return blob_data.rank_mentioned(self.db, self.paths_by_blob, limit)

    def find_files_defining(self, name: str) -> list[str]:
        return self._find_files(blob_data.DEFINED, name)

    def skipped(self) -> list[SkippedPath]:
        """List the paths that are not indexed. Their code is missing from results."""
        return sorted([*self._skipped.values(), *self.tree.list_skipped()], key=lambda file: file.path)

    # The remaining public methods implement the resolver's `TreeView`.

    def files_mentioning(self, key: str) -> list[str]:
        return self._find_files(blob_data.MENTIONED, key)

    def paths(self) -> Iterable[str]:
        return sorted(self.files)

    def has_file(self, path: str) -> bool:
        return path in self.tree.files

    def has_folder(self, folder: str) -> bool:
        return not folder or self._folders.has_folder(folder)

    def files_in(self, folder: str) -> Collection[str]:
        return self._folders.list_files_in(folder)

    def files_named(self, name: str) -> Collection[str]:
        return self._folders.list_files_named(name)

    def folders_named(self, name: str) -> Collection[str]:
        return self._folders.list_folders_named(name)

    def form_key(self, path: str) -> Hashable | None:
        if path not in self.sources:
            return None
        return f"{self.files[path].blob} {self.language(path)} {name_component(path)}"

    def read_form(self, path: str) -> bytes:
        return blob_rows.read_form(self.db, self.sources[path]) if path in self.sources else b""

    def read_file(self, path: str) -> bytes | None:
        # Resolving a path takes as long as reading the file, and a regular file's own path needs none.
        is_resolved = path in self.files and self.files[path].mode != LINK
        with suppress(Invalid, NotFound, TooLarge):
            return self.read(path if is_resolved else self.locate(path))
        return None

    @property
    def _folders(self) -> FolderIndex:
        if self._folder_index is None:
            self._folder_index = FolderIndex(self.files)
        return self._folder_index

    def _find_rules(self, path: str) -> type[LanguageRules] | None:
        return find_language_rules(
            path, self.read(path) if path in self.script_languages and path in self.sources else b""
        )

    def _find_files(self, role: str, name: str) -> list[str]:
        recent: dict[tuple[str, str], list[str]] = self.memo.setdefault("files by name", {})
        files = recent.get((role, name))
        if files is None:
            blobs = blob_data.find_blobs(self.db, role, name)
            files = sorted(self.paths_by_blob.list_paths(blobs))
            if len(recent) >= _CACHED_NAMES_MAX * PROCESS_CACHE.share:
                recent.clear()
            if len(files) <= _CACHED_NAME_FILES_MAX:
                recent[role, name] = files
        return files.copy()

    def _read_for_index(self, path: str) -> bytes:
        try:
            return self.tree.read(path)
        except NotFound:
            self._absent_blobs.update([self.files[path].blob] if path in self.files else ())
            raise

    def _copy_links(self, sibling: IndexedTree) -> None:
        """Reuse the blob rows of `sibling` for identical changed paths. Skip scripts and files with errors."""
        left_out = sibling.tree.unindexed.union(sibling.syntax_errors, sibling.script_languages)
        left_out.update(change.path for change in compare_files(sibling.files, self.files))
        pending = self.tree.unindexed
        has_links = bool(self.sources or self._skipped or self._folder_index)
        for path, blob in sibling.sources.items():
            if path in pending and path not in left_out:
                if has_links:
                    self._unlink(path)
                self.sources[path] = blob
                self.paths_by_blob.add(blob, path)
                pending.remove(path)

    def _link_indexed(self) -> dict[BlobKey, str]:
        """Link the changed paths to the rows of their blobs. Return the blobs that have no row yet."""
        waiting: dict[str, BlobKey] = {}
        with self.db:
            for path in sorted(self.tree.unindexed):
                self._unlink(path)
                if key := make_key(path, self.files.get(path)):
                    if row := self._indexer.find(key):
                        self._link(path, key, row)
                    else:
                        waiting[path] = key
        self.tree.unindexed = set(waiting)
        return {key: path for path, key in waiting.items()}

    def _link(self, path: str, key: BlobKey, row: BlobRow) -> None:
        summary = row.summary
        if summary.language is None:
            return
        if not key.path_language:
            self.script_languages[path] = summary.language
        if summary.skip_reason:
            self._skipped[path] = SkippedPath(path, summary.skip_reason, summary.skip_detail)
            return
        self.sources[path] = row.id
        self.paths_by_blob.add(row.id, path)
        if summary.error_line is not None:
            self.syntax_errors[path] = summary.error_line

    def _unlink(self, path: str) -> None:
        for table in (self._skipped, self.script_languages, self.syntax_errors):
            table.pop(path, None)
        if (blob := self.sources.pop(path, None)) is not None:
            self.paths_by_blob.remove(blob, path)
        if self._folder_index is not None:
            (self._folder_index.add if path in self.files else self._folder_index.discard)(path)


def _may_hide_calls(file: SkippedPath) -> bool:
    if file.reason in {"too_large", "lfs_pointer", "invalid_name"}:
        return detect_indexed_language(file.path) not in _LANGUAGES_WITHOUT_CALLS
    return file.reason == "unreadable"


class BlobPaths(Collection[int]):
    """The row ids that a tree uses, with their paths.

    Row ids are mostly consecutive and have one path each. Pages of paths therefore need a tenth of the memory of a dict
    of lists.
    """

    def __init__(self) -> None:
        # One path of each blob, or "" if the tree does not use the blob.
        self._pages: dict[int, list[str]] = defaultdict(lambda: [""] * _PAGE_BLOBS)
        self._further_paths: dict[int, list[str]] = {}

    def __contains__(self, blob: object) -> bool:
        if not isinstance(blob, int):
            return False
        page = self._pages.get(blob // _PAGE_BLOBS)
        return bool(page and page[blob % _PAGE_BLOBS])

    def __iter__(self) -> Iterator[int]:
        for number, page in self._pages.items():
            yield from (blob for blob, path in enumerate(page, number * _PAGE_BLOBS) if path)

    def __len__(self) -> int:
        return sum(_PAGE_BLOBS - page.count("") for page in self._pages.values())

    def list_paths(self, blobs: Iterable[int]) -> list[str]:
        """Return all paths of these blobs. Blobs of other trees have none."""
        paths = []
        for blob in blobs:
            page = self._pages.get(blob // _PAGE_BLOBS)
            if page and (path := page[blob % _PAGE_BLOBS]):
                paths.append(path)
                if blob in self._further_paths:
                    paths += self._further_paths[blob]
        return paths

    def list_duplicated(self) -> list[int]:
        """Return the blobs that have several paths."""
        return list(self._further_paths)

    def add(self, blob: int, path: str) -> None:
        page = self._pages[blob // _PAGE_BLOBS]
        if page[blob % _PAGE_BLOBS]:
            self._further_paths.setdefault(blob, []).append(path)
        else:
            page[blob % _PAGE_BLOBS] = path

    def remove(self, blob: int, path: str) -> None:
        page = self._pages[blob // _PAGE_BLOBS]
        further = self._further_paths.pop(blob, [])
        if page[blob % _PAGE_BLOBS] == path:
            page[blob % _PAGE_BLOBS] = further.pop() if further else ""
        else:
            further.remove(path)
        if further:
            self._further_paths[blob] = further
        if not any(page):
            del self._pages[blob // _PAGE_BLOBS]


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


# The row id of each parsed file in a large tree. This takes 4 bytes a file, and a dict takes 60.


class PackedRows(MutableMapping[str, int]):
    """A mapping from paths to positive row ids, stored by their position in a listing."""

    def __init__(self, listing: SortedListing) -> None:
        self.listing = listing
        self._listed = array("I", [0]) * len(listing.paths)
        self._listed_count = 0
        self._unlisted: dict[str, int] = {}

    def __len__(self) -> int:
        return self._listed_count + len(self._unlisted)

    def __iter__(self) -> Iterator[str]:
        return chain(compress(self.listing.paths, self._listed), self._unlisted)

    def __getitem__(self, path: str) -> int:
        position = self.listing.find(path)
        if position is not None and self._listed[position]:
            return self._listed[position]
        return self._unlisted[path]

    def __setitem__(self, path: str, row: int) -> None:
        position = self.listing.find(path)
        if position is None:
            self._unlisted[path] = row
        else:
            self._listed_count += not self._listed[position]
            self._listed[position] = row

    def __delitem__(self, path: str) -> None:
        position = self.listing.find(path)
        if position is not None and self._listed[position]:
            self._listed[position] = 0
            self._listed_count -= 1
        else:
            del self._unlisted[path]

    def list_vacant(self) -> Iterator[str]:
        """Yield the listed paths that have no row id."""
        return compress(self.listing.paths, map(not_, self._listed))


def _select_without_row(files: TreeFiles, rows: Mapping[str, int]) -> set[str]:
    if isinstance(files, PackedFiles) and isinstance(rows, PackedRows) and files.listing is rows.listing:
        return {path for path in chain(rows.list_vacant(), files.changes) if path in files and path not in rows}
    return files.keys() - rows.keys()
