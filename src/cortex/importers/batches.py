"""Batching of imported entries, with one transaction per batch."""

from collections.abc import Iterator

from cortex.base import limits
from cortex.importers.items import Entry, Item

IMPORT_BATCH_BYTES = 4 << 20
# The minimum size charged for an earlier revision, so that a batch with history stays within LEDGER_BATCH_MAX.
_REVISION_BYTES_MIN = 4 << 10


def next_batch(entries: Iterator[Entry]) -> list[Entry]:
    """Take up to IMPORT_BATCH_FACTS entries, stopping early once they reach IMPORT_BATCH_BYTES."""
    batch: list[Entry] = []
    size = 0
    while len(batch) < limits.IMPORT_BATCH_FACTS and size < IMPORT_BATCH_BYTES:
        entry = next(entries, None)
        if entry is None:
            break
        batch.append(entry)
        size += _measure_entry(entry)
    return batch


def is_last(batch: list[Entry]) -> bool:
    """Check whether the batch ended because the entries ran out."""
    return len(batch) < limits.IMPORT_BATCH_FACTS and sum(map(_measure_entry, batch)) < IMPORT_BATCH_BYTES


def _measure_entry(entry: Entry) -> int:
    if not isinstance(entry, Item):
        return 0
    earlier = entry.origin.earlier if entry.origin else ()
    return len(entry.content.encode()) + sum(max(_measure_entry(one), _REVISION_BYTES_MIN) for one in earlier)
