"""Queries on the index's search tables. They cover the blobs of all trees, so callers filter by tree."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence

from cortex.code.index.documents import ORDINAL_BITS, UNIT_RECORD, BlobDocuments
from cortex.db.connect import Tx, query_integer

POSTINGS_AT_ONCE = 8_192
CHECKED_VECTORS_AT_ONCE = 65_536

# Matches the tokens `term` and `term!count`. Every character in a term sorts after the quotation mark.
_TOKENS_OF_TERM = """term >= :term AND term < :term || '"'"""


def insert_documents(tx: Tx, blob: int, documents: BlobDocuments) -> None:
    tx.execute("INSERT INTO search_blob VALUES (?, ?)", (blob, documents.records))
    rows = [(blob << ORDINAL_BITS | ordinal, tokens) for ordinal, tokens in documents.tokens.items()]
    tx.executemany("INSERT INTO word (rowid, tokens) VALUES (?, ?)", rows)


def delete_documents(tx: Tx, blobs: Iterable[int]) -> None:
    for blob in blobs:
        tx.execute("DELETE FROM search_blob WHERE blob = ?", (blob,))
        tx.execute("DELETE FROM word WHERE rowid >= ? AND rowid < ?", (blob << ORDINAL_BITS, blob + 1 << ORDINAL_BITS))
    _delete_unused_vectors(tx)


def _delete_unused_vectors(tx: Tx) -> None:
    """Check the vectors in batches, because a set of a million keys would take 60 MB."""
    sql = (
        "SELECT max(id), json_group_array(key) FROM (SELECT id, key FROM text_vector WHERE id > ? ORDER BY id LIMIT ?)"
    )
    last_id = 0
    while True:
        last_id, keys = tx.execute(sql, (last_id, CHECKED_VECTORS_AT_ONCE)).get
        if last_id is None:
            return
        unused = set(json.loads(keys))
        for (records,) in tx.execute("SELECT records FROM search_blob"):
            unused.difference_update(_list_keys(records))
        tx.executemany("DELETE FROM text_vector WHERE key = ?", ((key,) for key in unused))


def read_records(db: Tx, blobs: Sequence[int]) -> dict[int, bytes]:
    sql = "SELECT blob, records FROM json_each(?) JOIN search_blob ON blob = value"
    return dict(db.execute(sql, (json.dumps(blobs),)))


def read_postings(db: Tx, term: str) -> Iterator[tuple[str, str]]:
    """Yield the symbols that have a term, in batches of comma-separated frequencies and row ids.

    A single frequency applies to its whole batch.
    """
    sql = (
        "SELECT count(*), group_concat(max(1, substr(term, length(:term) + 2) + 0)), group_concat(doc)"
        f" FROM (SELECT term, doc FROM word_instance WHERE {_TOKENS_OF_TERM} LIMIT :limit)"
    )
    count, frequencies, row_ids = db.execute(sql, {"term": term, "limit": POSTINGS_AT_ONCE}).get
    if count == POSTINGS_AT_ONCE:
        yield from _read_many_postings(db, term)
    elif count:
        yield frequencies, row_ids


def _read_many_postings(db: Tx, term: str) -> Iterator[tuple[str, str]]:
    """Read one token at a time. This takes many more queries, but `word_instance` cannot resume within a token."""
    next_term = "SELECT term FROM word_instance WHERE term >= ? AND term < ? LIMIT 1"
    next_batch = (
        "SELECT count(*), max(id), group_concat(id)"
        " FROM (SELECT rowid AS id FROM word WHERE word MATCH ? AND rowid > ? ORDER BY rowid LIMIT ?)"
    )
    start = term
    while token := db.execute(next_term, (start, f'{term}"')).get:
        count = POSTINGS_AT_ONCE
        last_id = 0
        while count == POSTINGS_AT_ONCE:
            count, last_id, row_ids = db.execute(next_batch, (f'"{token}"', last_id, POSTINGS_AT_ONCE)).get
            if count:
                yield token.partition("!")[2] or "1", row_ids
        start = f"{token} "


def find_blobs(db: Tx, term: str) -> set[int]:
    sql = f"SELECT DISTINCT doc >> {ORDINAL_BITS} FROM word_instance WHERE {_TOKENS_OF_TERM}"
    return {blob for (blob,) in db.execute(sql, {"term": term})}


def insert_vectors(tx: Tx, model: str, vectors: Mapping[int, bytes]) -> None:
    rows = [(key, model, vector) for key, vector in vectors.items()]
    tx.executemany("INSERT OR IGNORE INTO text_vector (key, model, vector) VALUES (?, ?, ?)", rows)


def read_vectors(db: Tx, model: str, keys: Sequence[int]) -> Iterator[tuple[int, bytes]]:
    sql = "SELECT value, vector FROM json_each(?) CROSS JOIN text_vector ON text_vector.key = value AND model = ?"
    return db.execute(sql, (json.dumps(keys), model))


def read_vectors_between(db: Tx, model: str, after_id: int, last_id: int) -> Iterator[tuple[int, bytes]]:
    sql = "SELECT key, vector FROM text_vector WHERE id > ? AND id <= ? AND model = ?"
    return db.execute(sql, (after_id, last_id, model))


def find_last_vector_id(db: Tx) -> int:
    return query_integer(db, "SELECT coalesce(max(id), 0) FROM text_vector")


def read_generation(db: Tx) -> int:
    """Return a number that changes whenever rows are deleted from the index."""
    return query_integer(db, "SELECT generation FROM state")


def _list_keys(records: bytes) -> list[int]:
    return [record[0] for record in UNIT_RECORD.iter_unpack(records)]
