"""The files of a large tree, as an immutable listing that trees share, plus each tree's own changes.

The worker holds a worktree's files several times: for queries, for the watcher, for its commit and for its stored
versions. A dict needs about 200 bytes a file for the entries. A listing needs 30, and a copy needs none.
"""

import sys
from bisect import bisect_left
from collections.abc import Hashable, ItemsView, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import chain, filterfalse, groupby, pairwise
from typing import Any
from weakref import WeakValueDictionary

from cortex.git.model import ComparableFiles, FileEntry

# Smaller trees use a dict, which is faster.
PACKED_FILES_MIN = 20_000

_COMPARED_AT_ONCE = 32
_shared: WeakValueDictionary[int, Any] = WeakValueDictionary()


def share[T: Hashable](value: T) -> T:
    """Return an equal value that is already in use, if there is one, so that the process holds only one copy."""
    existing: T = _shared.setdefault(hash(value), value)
    return existing if existing == value else value


def _find_position(sorted_paths: tuple[str, ...], path: object) -> int | None:
    if not isinstance(path, str):
        return None
    position = bisect_left(sorted_paths, path)
    return position if position < len(sorted_paths) and sorted_paths[position] == path else None


class _SortedPaths(AbstractSet[str]):
    """A set of paths in a quarter of the memory. Set operations return plain sets."""

    def __init__(self, paths: Iterable[str]) -> None:
        self._paths = tuple(path for path, _ in groupby(sorted(paths)))

    def __contains__(self, path: object) -> bool:
        return _find_position(self._paths, path) is not None

    def __iter__(self) -> Iterator[str]:
        return iter(self._paths)

    def __len__(self) -> int:
        return len(self._paths)

    def __eq__(self, other: object) -> bool:
        return self._paths == other._paths if isinstance(other, _SortedPaths) else super().__eq__(other)

    def __hash__(self) -> int:
        return hash(self._paths)

    @classmethod
    def _from_iterable(cls, paths: Iterable[Any]) -> set[Any]:
        return set(paths)


def collect_paths(paths: list[str]) -> AbstractSet[str]:
    """Build the immutable set that suits the number of paths."""
    if len(paths) > PACKED_FILES_MIN:
        return share(_SortedPaths(paths))
    return share(frozenset(paths))


@dataclass(frozen=True)
class SortedListing:
    """Sorted paths, each with a record of `width` bytes: two for the mode, and then the blob id."""

    paths: tuple[str, ...]
    records: bytes
    width: int

    def find(self, path: object) -> int | None:
        return _find_position(self.paths, path)

    def read_entry(self, position: int) -> FileEntry:
        records = self.records
        start = position * self.width
        return FileEntry(records[start + 2 : start + self.width].hex(), records[start] << 8 | records[start + 1])

    def read_range(self, start: int, count: int) -> tuple[tuple[str, ...], bytes]:
        return self.paths[start : start + count], self.records[start * self.width : (start + count) * self.width]

    def list_differing(self, other: SortedListing) -> Iterator[str]:
        ours = theirs = 0
        while ours < len(self.paths) and theirs < len(other.paths):
            if self.read_range(ours, _COMPARED_AT_ONCE) == other.read_range(theirs, _COMPARED_AT_ONCE):
                ours += _COMPARED_AT_ONCE
                theirs += _COMPARED_AT_ONCE
                continue
            path = min(self.paths[ours], other.paths[theirs])
            if self.read_range(ours, 1) != other.read_range(theirs, 1):
                yield path
            ours += self.paths[ours] == path
            theirs += other.paths[theirs] == path
        yield from self.paths[ours:]
        yield from other.paths[theirs:]


class PackedFiles(ComparableFiles):
    """A mapping from paths to entries. Iteration yields the listed paths in order, and then the changed ones."""

    def __init__(self, listing: SortedListing) -> None:
        self.listing = listing
        # None marks a listed file as deleted.
        self.changes: dict[str, FileEntry | None] = {}
        self._count = len(listing.paths)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[str]:
        return chain(filterfalse(self.changes.__contains__, self.listing.paths), filter(self.changes.get, self.changes))

    def __contains__(self, path: object) -> bool:
        if isinstance(path, str) and path in self.changes:
            return self.changes[path] is not None
        return self.listing.find(path) is not None

    def __getitem__(self, path: str) -> FileEntry:
        if path in self.changes:
            if entry := self.changes[path]:
                return entry
        elif (position := self.listing.find(path)) is not None:
            return self.listing.read_entry(position)
        raise KeyError(path)

    def __setitem__(self, path: str, entry: FileEntry) -> None:
        self._count += path not in self
        self.changes[path] = entry

    def __delitem__(self, path: str) -> None:
        if path not in self:
            raise KeyError(path)
        self._count -= 1
        if self.listing.find(path) is None:
            del self.changes[path]
        else:
            self.changes[path] = None

    def items(self) -> ItemsView[str, FileEntry]:
        return _PackedItems(self)

    def copy(self) -> PackedFiles:
        copied = PackedFiles(self.listing)
        copied.changes = self.changes.copy()
        copied._count = self._count
        return copied

    def list_candidates(self, other: Mapping[str, FileEntry]) -> Iterable[str]:
        if not isinstance(other, PackedFiles):
            return {*self, *other}
        candidates = {*self.changes, *other.changes}
        if self.listing is not other.listing:
            candidates.update(self.listing.list_differing(other.listing))
        return candidates


class _PackedItems(ItemsView[str, FileEntry]):
    """The items of packed files, read without a search for each path."""

    _mapping: PackedFiles

    def __iter__(self) -> Iterator[tuple[str, FileEntry]]:
        listing = self._mapping.listing
        changes = self._mapping.changes
        for position, path in enumerate(listing.paths):
            if path not in changes:
                yield path, listing.read_entry(position)
        yield from ((path, entry) for path, entry in changes.items() if entry)


type TreeFiles = dict[str, FileEntry] | PackedFiles


def collect_files(items: Iterable[tuple[str, FileEntry]]) -> TreeFiles:
    """Build the mapping that suits the number of files. If a path is repeated, its last entry counts."""
    remaining = iter(items)
    first = next(remaining, None)
    if first is None:
        return {}
    files = _pack(chain([first], remaining), len(first[1].blob))
    if len(files) > PACKED_FILES_MIN:
        return files
    return {path: FileEntry(sys.intern(entry.blob), entry.mode) for path, entry in files.items()}


def repack_files(files: TreeFiles) -> TreeFiles:
    """Return the same files, packed again if many have been added or changed."""
    unpacked = files.changes if isinstance(files, PackedFiles) else files
    return collect_files(files.items()) if len(unpacked) > PACKED_FILES_MIN else files


def _pack(items: Iterable[tuple[str, FileEntry]], id_length: int) -> PackedFiles:
    paths = []
    records = bytearray()
    # A submodule can use another hash algorithm, whose ids do not fit the records.
    misfits: dict[str, FileEntry] = {}
    for path, entry in items:
        if len(entry.blob) == id_length:
            misfits.pop(path, None)
            paths.append(sys.intern(path))
            records += entry.mode.to_bytes(2) + bytes.fromhex(entry.blob)
        else:
            misfits[path] = entry
    listing = SortedListing(tuple(paths), bytes(records), 2 + id_length // 2)
    if any(path >= following for path, following in pairwise(paths)):
        listing = _sort(listing)
    files = PackedFiles(share(listing))
    files.update(misfits)
    return files


def _sort(unsorted: SortedListing) -> SortedListing:
    positions = {path: position for position, path in enumerate(unsorted.paths)}
    paths = tuple(sorted(positions))
    records = bytearray()
    for path in paths:
        records += unsorted.read_range(positions[path], 1)[1]
    return SortedListing(paths, bytes(records), unsorted.width)
