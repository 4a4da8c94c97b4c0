"""Arrays with an element for each symbol. Large ones are stored in a temporary file, and processed in blocks."""

import weakref
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Any

import numpy as np
from numpy.typing import DTypeLike, NDArray

from cortex.db.connect import Tx
from cortex.errors import Unavailable

BLOCK_ELEMENTS = 16_384
RESIDENT_BYTES_MAX = 1 << 20

# The open temporary files, and the index connection that each was filled from.
_connection_by_file: dict[SpooledTemporaryFile[bytes], Tx] = {}


def list_blocks(size: int) -> list[slice]:
    return [slice(start, min(start + BLOCK_ELEMENTS, size)) for start in range(0, size, BLOCK_ELEMENTS)]


class SpooledArray:
    """A growing array. Its file is on the same disk as the index `db`, because /tmp may be in memory."""

    def __init__(self, db: Tx, element: DTypeLike) -> None:
        self.size = 0
        self._element = np.dtype(element)
        # An open file in the workspace's own folder would keep Windows from deleting the workspace.
        self._folder = Path(db.filename).parents[1]
        self._file = SpooledTemporaryFile(RESIDENT_BYTES_MAX, dir=str(self._folder))  # noqa: SIM115
        _connection_by_file[self._file] = db
        weakref.finalize(self, _discard, self._file)

    def append(self, values: NDArray[Any]) -> None:
        self.write(self.size, values)

    def write(self, start: int, values: NDArray[Any]) -> None:
        try:
            self._file.seek(start * self._element.itemsize)
            self._file.write(values.astype(self._element.base, copy=False).tobytes())
            self._file.flush()
        except OSError as error:
            raise Unavailable(
                f"cannot write search data in {self._folder}: {error.strerror}", "check the free space on that disk"
            ) from None
        self.size = max(self.size, start + len(values))

    def read(self, part: slice) -> NDArray[Any]:
        self._file.seek(part.start * self._element.itemsize)
        return np.frombuffer(self._file.read((part.stop - part.start) * self._element.itemsize), self._element)

    def read_blocks(self) -> Iterator[tuple[slice, NDArray[Any]]]:
        for part in list_blocks(self.size):
            yield part, self.read(part)

    def take(self, positions: NDArray[np.int64]) -> NDArray[Any]:
        values = np.empty(len(positions), self._element)
        for part in list_blocks(self.size):
            is_inside = (positions >= part.start) & (positions < part.stop)
            if is_inside.any():
                values[is_inside] = self.read(part)[positions[is_inside] - part.start]
        return values


def close_arrays(connections: set[Tx]) -> None:
    """Delete these connections' arrays now. A traceback can keep an array alive long after its last use."""
    for file, connection in _connection_by_file.copy().items():
        if connection in connections:
            _discard(file)


def _discard(file: SpooledTemporaryFile[bytes]) -> None:
    _connection_by_file.pop(file, None)
    with suppress(OSError):  # closing repeats a write that has failed
        file.close()
