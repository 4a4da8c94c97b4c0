"""An agent's receipt file: append-only, one JSON object per line, and outside the server's control.

Receipts reveal a dropped or changed vote, and allow votes to be resubmitted after an old backup is restored. The file
is rewritten only to set receipts aside, or to remove the reasons of votes on a forgotten fact.
"""

import hashlib
import io
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import msgspec

from cortex.base import limits
from cortex.base.system import files, private_files
from cortex.base.system.file_lock import hold_lock
from cortex.base.system.files import sync_handle
from cortex.errors import Corrupt, Invalid, NotFound, TooLarge, Unavailable, describe_invalid
from cortex.ledger.verified_state import ReceiptsPosition
from cortex.trust.votes.receipts.receipt import AgentReceipt

RECEIPTS_BYTES_MAX = 4 << 30
# The number of invalid lines that a verification skips in one file.
RECEIPTS_ODD_MAX = 1_000

_BEGINNING = b'{"ballot":'
_BLOCK_BYTES = 1 << 16

_hint = "compare with a copy of the file; the earlier lines are intact"
_MISSING_HINT = "a receipt file is created by the agent's first vote"

_decoder = msgspec.json.Decoder(AgentReceipt)
# Invalid UTF-8 and excessive nesting do not raise DecodeError.
_DAMAGED = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)

# The amount of a receipt file that is held in memory at a time.
RECEIPTS_PART_BYTES = 4 << 20

# The number of bytes compared at the start of a file and before a saved offset, to detect a replaced file.
_COMPARED_BYTES = 4 << 10


def append(path: Path, receipt: AgentReceipt) -> None:
    """Durably append a receipt, creating the file with mode 0600 if necessary.

    A partial last line left by a crash is removed first. Raises Invalid or TooLarge for a receipt that could not be
    read back, Corrupt if the file ends in other data, and Unavailable if the write fails. The file is then unchanged.
    """
    line = _encode_checked(receipt)
    try:
        with private_files.open_locked(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, _MISSING_HINT) as handle:
            _append(handle, path, line)
    except OSError as error:
        raise Unavailable(
            f"cannot write the receipt of {receipt.id} to {path}: {error.strerror}",
            "free disk space or make the file writable, then request the receipt again",
        ) from None


def read(path: Path) -> Iterator[AgentReceipt]:
    """Yield the receipts in file order, or nothing if the file is missing.

    A partial last line left by a crash is skipped. Any other damage raises Corrupt with the line number.
    """
    with open_receipts(path) as file:
        if file is not None:
            yield from (receipt for _, receipt in file.iter_receipts())


@contextmanager
def open_receipts(path: Path, odd: list[Corrupt] | None = None) -> Iterator[ReceiptsFile | None]:
    """Open a snapshot of the file for reading. Yield None if it is missing.

    If `odd` is a list, invalid lines are skipped and their errors are appended to it.
    """
    try:
        handle = private_files.open_private(path, os.O_RDONLY, _MISSING_HINT)
    except NotFound:
        yield None
        return
    with os.fdopen(handle, "rb") as file:
        try:
            # Complete lines never change. Only the tail can, so read it under the lock that appends take.
            with hold_lock(handle, path):
                size = os.fstat(handle).st_size
                end = (
                    _find_end_of_lines(handle, path, size)
                    if odd is None
                    else _find_end_leniently(handle, path, size, odd)
                )
                tail = _read_at(handle, size - end, end)
            yield ReceiptsFile(file, path, end, tail, odd)
        except OSError as error:
            raise Unavailable(f"cannot read {path}: {error.strerror}", "check the disk") from None


@dataclass(frozen=True, slots=True)
class ReceiptsFile:
    """An open receipt file. Its complete lines end at the offset `end`, and `tail` is the rest."""

    file: io.BufferedReader
    path: Path
    end: int
    tail: bytes
    odd: list[Corrupt] | None = None

    def iter_receipts(self, start: int = 0, mentioning: bytes = b"") -> Iterator[tuple[int, AgentReceipt]]:
        """Yield each receipt with its offset, beginning with the line at `start`.

        With `mentioning`, decode only the lines that contain those bytes, which is much faster.
        """
        return _iter_with_offsets(self.file, self.path, self.end, self.tail, start, mentioning, self.odd)

    def iter_for_ballot(self, ballot: str) -> Iterator[AgentReceipt]:
        encoded_id = msgspec.json.encode(ballot)
        return (receipt for _, receipt in self.iter_receipts(mentioning=encoded_id) if receipt.id == ballot)

    def iter_at(self, places: Iterable[int]) -> Iterator[tuple[int, AgentReceipt]]:
        """Yield the receipts at these offsets. This moves the file position, so finish sequential reading first."""
        return ((place, self._read_line_at(place)) for place in places)

    def _read_line_at(self, place: int) -> AgentReceipt:
        self.file.seek(place)
        line = self.tail if place == self.end else self.file.readline(limits.RECEIPT_LINE_BYTES_MAX + 1)
        return _decode_line(line, f"{self.path}, at byte {place}")

    def read_bytes(self, count: int, offset: int) -> bytes:
        """Read raw bytes. This moves the file position, so finish sequential reading first."""
        return _read_at(self.file.fileno(), count, offset)


def read_ballots(path: Path) -> dict[str, AgentReceipt]:
    """Return the merged receipt of each ballot by its key, ordered by its last line in the file.

    A later line for the same entry adds to the receipt or replaces its proof. A line that gives the ballot another
    index (after a resubmission) replaces the receipt. Different ballots with the same id stay separate.
    """
    return _merge_by_ballot(path, read(path))


def read_latest(path: Path, ballot: str | None = None) -> dict[str, AgentReceipt]:
    """Like `read_ballots`, but keyed by id and optionally limited to one id. The last ballot with an id wins."""
    if ballot is None:
        return {receipt.id: receipt for receipt in read_ballots(path).values()}
    with open_receipts(path) as file:
        known = {} if file is None else _merge_by_ballot(path, file.iter_for_ballot(ballot))
    return {receipt.id: receipt for receipt in known.values()}


def put_aside(path: Path, aside: Path, unfit: Mapping[str, AgentReceipt]) -> int:
    """Move the receipts of some ballots to the new file `aside`. Return the number of ballots moved.

    `unfit` maps each ballot's key to its last receipt. A ballot that has received a new index since then stays.
    """
    try:
        with private_files.open_for_replacing(path, os.O_RDWR, _MISSING_HINT) as (handle, finish_reading):
            known = _merge_by_ballot(path, (receipt for receipt in _iter_locked(handle, path) if receipt.key in unfit))
            moved = {name for name, now in known.items() if (now.idx, now.leaf) == (unfit[name].idx, unfit[name].leaf)}
            if moved:
                with files.create_file(aside) as file:
                    file.writelines(
                        _encode_line(receipt) for receipt in _iter_locked(handle, path) if receipt.key in moved
                    )
                with files.replace_file(path.resolve(), finish_reading) as file:
                    file.writelines(
                        _encode_line(receipt) for receipt in _iter_locked(handle, path) if receipt.key not in moved
                    )
            return len(moved)
    except OSError as error:
        raise Unavailable(f"cannot replace {path}: {error.strerror}", "make its folder writable") from None


def drop_reasons(path: Path, *facts: str) -> bool:
    """Remove the reasons of votes on facts that are being forgotten. Return whether there were any."""
    if len(facts) == 1 and not _contains_fact_id(path, facts[0]):
        return False
    forgotten = frozenset(facts)

    def strip_reason(receipt: AgentReceipt) -> AgentReceipt:
        fact = str(receipt.ballot.get("fact"))
        return receipt.without_reason(fact) if fact in forgotten else receipt

    try:
        with private_files.open_for_replacing(path, os.O_RDWR, _MISSING_HINT) as (handle, finish_reading):
            if all(strip_reason(receipt) is receipt for receipt in _iter_locked(handle, path)):
                return False
            with files.replace_file(path.resolve(), finish_reading) as file:
                file.writelines(_encode_line(strip_reason(receipt)) for receipt in _iter_locked(handle, path))
            return True
    except OSError as error:
        raise Unavailable(f"cannot replace {path}: {error.strerror}", "make its folder writable") from None


def remove_leftover(leftover: Path, owners: Iterable[Path]) -> None:
    """Delete a temporary file that a killed process left while replacing one of the files in `owners`.

    This locks the first of those files that exists, and so waits for any process that is still writing.
    """
    with ExitStack() as stack:
        for owner in owners:
            try:
                stack.enter_context(private_files.open_locked(owner, os.O_RDWR, _MISSING_HINT))
                break
            except NotFound:
                continue
        try:
            files.remove_file(leftover)
        except OSError as error:
            raise Unavailable(f"cannot remove {leftover}: {error.strerror}", "remove it manually") from None


def _contains_fact_id(path: Path, fact: str) -> bool:
    """Check whether a fact's id occurs in the file. This is much faster than decoding the receipts."""
    wanted = fact.encode()
    with os.fdopen(private_files.open_private(path, os.O_RDONLY, _MISSING_HINT), "rb") as file:
        try:
            return any(wanted in line for line in iter(lambda: file.readline(limits.RECEIPT_LINE_BYTES_MAX + 1), b""))
        except OSError as error:
            raise Unavailable(f"cannot read {path}: {error.strerror}", "check the disk") from None


def _merge_by_ballot(path: Path, receipts: Iterable[AgentReceipt]) -> dict[str, AgentReceipt]:
    merged: dict[str, AgentReceipt] = {}
    for receipt in receipts:
        before = merged.pop(receipt.key, None)
        merged[receipt.key] = receipt if before is None else receipt.merge_earlier(before)
        if len(merged) > limits.RECEIPTS_MAX:
            raise TooLarge(
                f"{path} has more than {limits.RECEIPTS_MAX} receipts (RECEIPTS_MAX)",
                "move the file elsewhere, and keep it",
            )
    return merged


def _encode_checked(receipt: AgentReceipt) -> bytes:
    try:
        line = _encode_line(receipt)
        readable = _decoder.decode(line) == receipt
    except (msgspec.ValidationError, UnicodeEncodeError, TypeError, RecursionError) as error:
        raise Invalid(f"invalid receipt: {describe_invalid(error)}", "pass the values that the log returned") from None
    if not readable:
        raise Invalid("the receipt would change when it is read back", "pass the values that the log returned")
    if len(line) > limits.RECEIPT_LINE_BYTES_MAX:
        hint = f"the limit is {limits.RECEIPT_LINE_BYTES_MAX} (RECEIPT_LINE_BYTES_MAX)"
        raise TooLarge(f"the receipt is too large: {len(line)} bytes", hint)
    return line


def _encode_line(receipt: AgentReceipt) -> bytes:
    return msgspec.json.encode(receipt) + b"\n"


def _iter_locked(handle: int, path: Path) -> Iterator[AgentReceipt]:
    size = os.fstat(handle).st_size
    end = _find_end_of_lines(handle, path, size)
    tail = _read_at(handle, size - end, end)
    with os.fdopen(handle, "rb", closefd=False) as file:
        yield from (receipt for _, receipt in _iter_with_offsets(file, path, end, tail))


def _append(handle: int, path: Path, line: bytes) -> None:
    size = os.fstat(handle).st_size
    if size + len(line) > RECEIPTS_BYTES_MAX:
        raise TooLarge(
            f"{path} would exceed {RECEIPTS_BYTES_MAX} bytes (RECEIPTS_BYTES_MAX)",
            "move the file elsewhere, and keep it",
        )
    end = _find_end_of_lines(handle, path, size)
    if size == 0:
        # Make the directory entry durable before the first line is written.
        files.sync_folder(path.parent)
    elif end < size and _is_complete_receipt(_read_at(handle, size - end, end)):
        # An editor removed the last newline. The line is complete, since a truncated JSON object never parses.
        line = b"\n" + line
        end = size
    elif end < size:
        os.ftruncate(handle, end)
    try:
        written = os.write(handle, line)
        if written != len(line):
            raise OSError(None, f"only {written} of {len(line)} bytes were written")
        sync_handle(handle)
    except OSError:
        with _ignore_os_error():
            os.ftruncate(handle, end)
        raise


@contextmanager
def _ignore_os_error() -> Iterator[None]:
    """Ignore an error while truncating after a failed write. The next append removes the partial line."""
    try:
        yield
    except OSError:
        pass


def _find_end_of_lines(handle: int, path: Path, size: int) -> int:
    """Return the end of the last complete line. Raises Corrupt unless the rest could be a truncated receipt."""
    start = end = size
    while start > 0 and size - start <= limits.RECEIPT_LINE_BYTES_MAX:
        start = max(0, start - _BLOCK_BYTES)
        newline = _read_at(handle, end - start, start).rfind(b"\n")
        if newline >= 0:
            end = start + newline + 1
            break
        end = start
    tail = _read_at(handle, min(size - end, limits.RECEIPT_LINE_BYTES_MAX + 1), end)
    # After a crash, the file may have its new size but not its new content, which leaves NUL bytes.
    prefix = tail.partition(b"\0")[0]
    if size - end > limits.RECEIPT_LINE_BYTES_MAX or not (
        prefix.startswith(_BEGINNING) or _BEGINNING.startswith(prefix)
    ):
        raise Corrupt(f"{path} ends in {size - end} bytes that are not a receipt", _hint)
    return end


def _find_end_leniently(handle: int, path: Path, size: int, odd: list[Corrupt]) -> int:
    """Like `_find_end_of_lines`, but record the error in `odd` and treat a corrupt tail as an invalid line."""
    try:
        return _find_end_of_lines(handle, path, size)
    except Corrupt as error:
        odd.append(error)
        return size


def _read_at(handle: int, count: int, offset: int) -> bytes:
    """Read up to `count` bytes. Windows has no pread, so seek. That is safe: appends ignore the position."""
    os.lseek(handle, offset, os.SEEK_SET)
    parts: list[bytes] = []
    while count > 0 and (part := os.read(handle, count)):
        parts.append(part)
        count -= len(part)
    return b"".join(parts)


def _is_complete_receipt(tail: bytes) -> bool:
    try:
        _decoder.decode(tail)
    except _DAMAGED:
        return False
    return True


def _iter_with_offsets(
    file: io.BufferedReader,
    path: Path,
    end: int,
    tail: bytes,
    start: int = 0,
    mentioning: bytes = b"",
    odd: list[Corrupt] | None = None,
) -> Iterator[tuple[int, AgentReceipt]]:
    os.lseek(file.fileno(), 0, os.SEEK_SET)  # the buffered reader has read nothing, so it assumes offset 0
    file.seek(start)
    location_suffix = f" after byte {start}" if start else ""
    number = 0
    offset = start
    while offset < end:
        line = file.readline(limits.RECEIPT_LINE_BYTES_MAX + 1)
        number = number + 1
        line_start = offset
        offset = offset + len(line)
        try:
            receipt = _decode_if_mentioned(line, f"{path}, line {number}{location_suffix}", mentioning)
        except Corrupt as error:
            # An empty read means that the file was truncated meanwhile, so there is no line to skip.
            if odd is None or not line or len(odd) >= RECEIPTS_ODD_MAX:
                raise
            odd.append(error)
            offset += _skip_rest_of_line(file, line)
            continue
        if receipt is not None:
            yield line_start, receipt
    if tail and mentioning in tail and _is_complete_receipt(tail):
        yield offset, _decode_line(tail, f"{path}, line {number + 1}{location_suffix}")


def _skip_rest_of_line(file: io.BufferedReader, line: bytes) -> int:
    passed = 0
    while line and not line.endswith(b"\n"):
        line = file.readline(limits.RECEIPT_LINE_BYTES_MAX + 1)
        passed += len(line)
    return passed


def _decode_if_mentioned(line: bytes, where: str, mentioning: bytes) -> AgentReceipt | None:
    if not line.endswith(b"\n"):
        raise Corrupt(f"{where}: the line is incomplete or longer than {limits.RECEIPT_LINE_BYTES_MAX} bytes", _hint)
    return _decode_line(line, where) if mentioning in line else None


def _decode_line(line: bytes, where: str) -> AgentReceipt:
    try:
        return _decoder.decode(line)
    except _DAMAGED as error:
        raise Corrupt(f"{where}: {error}", _hint) from None


# Reads receipt files in chunks. It can resume from an earlier run, or reread single lines.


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
        self._file = self._stack.enter_context(open_receipts(self.path, self.odd if self._lenient else None))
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
    with open_receipts(path) as file:
        receipts = () if file is None else file.iter_for_ballot(ballot)
        return not any(receipt.idx == idx and (leaf is None or leaf == receipt.leaf) for receipt in receipts)
