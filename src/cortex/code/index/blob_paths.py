"""The paths of a tree by the row id of their blob."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

_PAGE_BLOBS = 32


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
