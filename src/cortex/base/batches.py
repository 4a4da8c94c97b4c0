"""Splitting of items into batches."""

from collections.abc import Callable, Iterable, Iterator


def split_batches[T](
    items: Iterable[T], measure_bytes: Callable[[T], int], *, items_max: int, bytes_max: int
) -> Iterator[list[T]]:
    """Yield the items in order, in batches within both limits. An item above `bytes_max` gets its own batch."""
    batch: list[T] = []
    batch_bytes = 0
    for item in items:
        item_bytes = measure_bytes(item)
        if batch and (len(batch) == items_max or batch_bytes + item_bytes > bytes_max):
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(item)
        batch_bytes += item_bytes
    if batch:
        yield batch
