"""Carries vectors into a new version of the index. Making them again takes far longer than parsing does."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress

import apsw

from cortex.code.storage import transaction


@contextmanager
def keep_vectors(get_index: Callable[[], apsw.Connection], text_version: str) -> Iterator[None]:
    """Restore the vectors after the block has emptied the index, if their texts were made by `text_version`."""
    with closing(apsw.Connection("")) as spare:  # a temporary file that SQLite deletes
        spare.execute("CREATE TABLE text_vector (key INTEGER NOT NULL, model TEXT NOT NULL, vector BLOB NOT NULL)")
        with suppress(apsw.Error, UnicodeDecodeError):  # a new or damaged index has nothing to keep
            if get_index().execute("SELECT text_version FROM state").get == text_version:
                _copy_vectors(get_index(), spare)
        yield
        _copy_vectors(spare, get_index())


def _copy_vectors(source: apsw.Connection, target: apsw.Connection) -> None:
    with transaction(target):
        rows = source.execute("SELECT key, model, vector FROM text_vector")
        target.executemany("INSERT OR IGNORE INTO text_vector (key, model, vector) VALUES (?, ?, ?)", rows)
