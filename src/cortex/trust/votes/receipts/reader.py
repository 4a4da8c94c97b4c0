"""Reads receipt files in chunks. It can resume from an earlier run, or reread single lines."""

import hashlib
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from cortex.base import limits
from cortex.errors import Corrupt, Unavailable
from cortex.ledger.verified_state import ReceiptsPosition
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt
from cortex.trust.votes.receipts.receipt_file import ReceiptsFile

# The amount of a receipt file that is held in memory at a time.
RECEIPTS_PART_BYTES = 4 << 20

# The number of bytes compared at the start of a file and before a saved offset, to detect a replaced file.
_COMPARED_BYTES = 4 << 10


@dataclass(frozen=True, slots=True)
class PlacedReceipt:
    """A receipt and the offset of its line in the file."""

    place: int
    receipt: AgentReceipt


class ReceiptsReading:
    """A chunked reader of one receipt file. Call `close` when done.

    If the file matches `position`, reading resumes there. With `lenient`, up to RECEIPTS_ODD_MAX invalid lines are
    skipped.
    """

    def __init__(self, path: Path, position: ReceiptsPosition | None = None, *, lenient: bool = False) -> None:
        self.path = path
        self._position = position
        # The errors of the lines that were skipped.
        self.odd: list[Corrupt] = []
        self._lenient = lenient
        # The offset at which reading started.
        self.start = 0
        self._stack = ExitStack()
        self._file: ReceiptsFile | None = None
        self._lines: Iterator[tuple[int, AgentReceipt]] = iter(())

    def open(self) -> bool:
        """Open the file and return whether it exists. Raises the same errors as `receipt_file.read`."""
        self._file = self._stack.enter_context(
            receipt_file.open_receipts(self.path, self.odd if self._lenient else None)
        )
        if self._file is not None:
            position = self._position
            with self._translate_errors():
                is_unchanged = position is not None and position == _compute_position(self._file, position.offset)
            if position is not None and is_unchanged:
                self.start = position.offset
            self._lines = self._file.iter_receipts(self.start)
        return self._file is not None

    def close(self) -> None:
        self._stack.close()

    @property
    def end(self) -> int:
        return 0 if self._file is None else self._file.end

    def read_chunk(self) -> list[PlacedReceipt]:
        chunk: list[PlacedReceipt] = []
        with self._translate_errors():
            for offset, receipt in islice(self._lines, limits.RECEIPTS_PART):
                chunk.append(PlacedReceipt(offset, receipt))
                if offset - chunk[0].place >= RECEIPTS_PART_BYTES:
                    break
        return chunk

    def reread_at(self, places: Iterable[int]) -> None:
        """Make `read_chunk` return the receipts at these offsets, in order. Call this only after the last chunk."""
        self._lines = iter(()) if self._file is None else self._file.iter_at(places)

    def make_position(self, offset: int | None = None) -> ReceiptsPosition | None:
        """Return the position for `offset`, by default the end of the file. Call this only after the last chunk."""
        if self._file is None:
            return None
        with self._translate_errors():
            return _compute_position(self._file, self._file.end if offset is None else min(offset, self._file.end))

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise Unavailable(f"cannot read {self.path}: {error.strerror}", "check the disk") from None


def _compute_position(file: ReceiptsFile, offset: int) -> ReceiptsPosition | None:
    if not 0 < offset <= file.end:
        return None
    before = min(offset, _COMPARED_BYTES)
    digest = hashlib.sha256(file.read_bytes(before, 0) + file.read_bytes(before, offset - before))
    return ReceiptsPosition(name=file.path.name, offset=offset, digest=digest.hexdigest())


def lacks_ballot(path: Path, ballot: str, idx: int, leaf: str | None = None) -> bool:
    """Check whether the file has no receipt of the ballot at index `idx` (and with this `leaf`, if set).

    The leaf matters because another ballot with the same id may have had that index before a restore. Raises Corrupt
    and Unavailable like `receipt_file.read`.
    """
    with receipt_file.open_receipts(path) as file:
        receipts = () if file is None else file.iter_for_ballot(ballot)
        return not any(receipt.idx == idx and (leaf is None or leaf == receipt.leaf) for receipt in receipts)
