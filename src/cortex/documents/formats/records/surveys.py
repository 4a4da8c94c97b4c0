"""Reading a file in two passes, for entries whose facts depend on the other entries."""

import itertools
from collections.abc import Callable, Iterable, Iterator
from typing import Protocol

from cortex.documents.formats.items import Entry, Item, Notice
from cortex.errors import CortexError

# A file with more records or text than this is read twice instead of being held in memory.
_BUFFERED_MAX = 200_000
_BUFFERED_CHARS_MAX = 32 << 20
# The memory that a cell needs apart from its text.
_CELL_CHARS = 100


class Survey(Protocol):
    """A comparison of a file's entries with each other."""

    def applies_to(self, entry: Entry) -> bool: ...

    def add(self, position: int, entry: Entry) -> None:
        """Take note of an entry in the first pass."""

    def resolve(self, position: int, entry: Entry) -> Entry:
        """Return an entry's final form in the second pass."""

    def list_notices(self) -> Iterator[Notice]: ...


def read_surveyed(read: Callable[[], Iterable[Entry]], survey: Survey) -> Iterator[Entry]:
    """Yield a file's resolved entries. Those before the first that the survey applies to are streamed."""
    entries = iter(read())
    start = 0
    for entry in entries:
        if survey.applies_to(entry):
            break
        start += 1
        yield entry
    else:
        return
    buffer, error = _scan(itertools.chain([entry], entries), survey)
    yield from itertools.starmap(
        survey.resolve, enumerate(itertools.islice(read(), start, None) if buffer is None else buffer)
    )
    if error is not None:
        raise error
    yield from survey.list_notices()


def _scan(entries: Iterator[Entry], survey: Survey) -> tuple[list[Entry] | None, CortexError | None]:
    """Survey all entries. Return them if they fit into memory, and the error that ended the file, if any."""
    buffer: list[Entry] | None = []
    chars = 0
    try:
        for position, entry in enumerate(entries):
            survey.add(position, entry)
            if buffer is not None:
                buffer.append(entry)
                if isinstance(entry, Item):
                    chars += len(entry.content) + len(str(entry.meta)) + _CELL_CHARS * len(entry.cells or ())
                buffer = buffer if chars <= _BUFFERED_CHARS_MAX and position < _BUFFERED_MAX else None
    except CortexError as error:
        return buffer, error
    return buffer, None
