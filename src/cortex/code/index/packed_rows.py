"""The row id of each parsed file in a large tree. This takes 4 bytes a file, and a dict takes 60."""

from array import array
from collections.abc import Iterator, Mapping, MutableMapping
from itertools import chain, compress
from operator import not_

from cortex.git.packed_files import PackedFiles, SortedListing, TreeFiles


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


def select_without_row(files: TreeFiles, rows: Mapping[str, int]) -> set[str]:
    if isinstance(files, PackedFiles) and isinstance(rows, PackedRows) and files.listing is rows.listing:
        return {path for path in chain(rows.list_vacant(), files.changes) if path in files and path not in rows}
    return files.keys() - rows.keys()
