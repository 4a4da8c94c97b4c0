"""Entries of a file in batches, of which each is stored in one transaction."""

from collections.abc import Iterator

from cortex.base import limits
from cortex.importers.items import Entry, Item

IMPORT_BATCH_BYTES = 4 << 20
# What an earlier revision counts for at least, so that a batch of histories stays within LEDGER_BATCH_MAX.
_REVISION_BYTES_MIN = 4 << 10


def next_batch(entries: Iterator[Entry]) -> list[Entry]:
    """The next entries: IMPORT_BATCH_FACTS, or fewer once they come to IMPORT_BATCH_BYTES."""
    batch: list[Entry] = []
    size = 0
    while len(batch) < limits.IMPORT_BATCH_FACTS and size < IMPORT_BATCH_BYTES:
        entry = next(entries, None)
        if entry is None:
            break
        batch.append(entry)
        size += _size(entry)
    return batch


def is_last(batch: list[Entry]) -> bool:
    """Whether there was no more to take."""
    return len(batch) < limits.IMPORT_BATCH_FACTS and sum(map(_size, batch)) < IMPORT_BATCH_BYTES


def _size(entry: Entry) -> int:
    if not isinstance(entry, Item):
        return 0
    earlier = entry.origin.earlier if entry.origin else ()
    return len(entry.content.encode()) + sum(max(_size(one), _REVISION_BYTES_MIN) for one in earlier)
