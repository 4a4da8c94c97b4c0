"""Queries on the index's search tables. They cover the blobs of all trees, so callers filter by tree."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence

from cortex.code.index.documents import ORDINAL_BITS, UNIT_RECORD, BlobDocuments
from cortex.db.connect import Tx, query_integer

# Matches the tokens `term` and `term!count`. Every character in a term sorts after the quotation mark.
_TOKENS_OF_TERM = """term >= :term AND term < :term || '"'"""


def insert_documents(tx: Tx, blob: int, documents: BlobDocuments) -> None:
    tx.execute("INSERT INTO search_blob VALUES (?, ?)", (blob, documents.records))
    rows = [(blob << ORDINAL_BITS | ordinal, tokens) for ordinal, tokens in documents.tokens.items()]
    tx.executemany("INSERT INTO word (rowid, tokens) VALUES (?, ?)", rows)


def delete_documents(tx: Tx, blobs: Iterable[int]) -> None:
    unused = {key for (key,) in tx.execute("SELECT key FROM text_vector")}
    for blob in blobs:
        tx.execute("DELETE FROM search_blob WHERE blob = ?", (blob,))
        tx.execute("DELETE FROM word WHERE rowid >= ? AND rowid < ?", (blob << ORDINAL_BITS, blob + 1 << ORDINAL_BITS))
    for (records,) in tx.execute("SELECT records FROM search_blob"):
        unused.difference_update(_list_keys(records))
    tx.executemany("DELETE FROM text_vector WHERE key = ?", [(key,) for key in unused])


def read_records(db: Tx, blobs: Sequence[int]) -> dict[int, bytes]:
    sql = "SELECT blob, records FROM json_each(?) JOIN search_blob ON blob = value"
    return dict(db.execute(sql, (json.dumps(blobs),)))


def read_postings(db: Tx, term: str) -> Iterator[tuple[int, str]]:
    """Yield each frequency of a term, with the comma-separated row ids of the symbols that have that frequency."""
    sql = f"SELECT term, group_concat(doc) FROM word_instance WHERE {_TOKENS_OF_TERM} GROUP BY term"
    for token, row_ids in db.execute(sql, {"term": term}):
        yield int(token.partition("!")[2] or 1), row_ids


def find_blobs(db: Tx, term: str) -> set[int]:
    sql = f"SELECT DISTINCT doc >> {ORDINAL_BITS} FROM word_instance WHERE {_TOKENS_OF_TERM}"
    return {blob for (blob,) in db.execute(sql, {"term": term})}


def insert_vectors(tx: Tx, model: str, vectors: Mapping[int, bytes]) -> None:
    rows = [(key, model, vector) for key, vector in vectors.items()]
    tx.executemany("INSERT OR IGNORE INTO text_vector (key, model, vector) VALUES (?, ?, ?)", rows)


def read_vectors(db: Tx, model: str, keys: Sequence[int]) -> Iterator[tuple[int, bytes]]:
    sql = "SELECT value, vector FROM json_each(?) CROSS JOIN text_vector ON text_vector.key = value AND model = ?"
    return db.execute(sql, (json.dumps(keys), model))


def read_vectors_after(db: Tx, model: str, last_id: int) -> Iterator[tuple[int, bytes]]:
    return db.execute("SELECT key, vector FROM text_vector WHERE id > ? AND model = ?", (last_id, model))


def find_last_vector_id(db: Tx) -> int:
    return query_integer(db, "SELECT coalesce(max(id), 0) FROM text_vector")


def read_generation(db: Tx) -> int:
    """Return a number that changes whenever rows are deleted from the index."""
    return query_integer(db, "SELECT generation FROM state")


def _list_keys(records: bytes) -> list[int]:
    return [record[0] for record in UNIT_RECORD.iter_unpack(records)]
