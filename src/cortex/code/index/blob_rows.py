"""Queries on the index tables that store data per blob."""

from collections.abc import Iterable
from typing import Literal, NamedTuple

import msgspec

from cortex.code.compression import decompress
from cortex.code.index.blob_data import BlobKey, BlobSummary, DerivedBlob
from cortex.code.index.index_file import IndexDamaged
from cortex.code.index.search_rows import delete_documents, insert_documents
from cortex.code.units import Unit
from cortex.db.connect import Tx

_COLUMNS = ", ".join(BlobSummary.__struct_fields__)
_FIND = f"SELECT id, {_COLUMNS} FROM blob WHERE oid = unhex(?) AND path_language = ?"
_INSERT = (
    f"INSERT INTO blob (oid, path_language, {_COLUMNS})"
    f" VALUES (unhex(?), ?{', ?' * len(BlobSummary.__struct_fields__)})"
)
_UNITS = msgspec.msgpack.Decoder(list[Unit])


class BlobRow(NamedTuple):
    """A row of the table `blob`."""

    id: int
    summary: BlobSummary


def find_blob(db: Tx, key: BlobKey) -> BlobRow | None:
    return next((BlobRow(row[0], BlobSummary(*row[1:])) for row in db.execute(_FIND, key)), None)


def insert_blob(tx: Tx, key: BlobKey, derived: DerivedBlob) -> None:
    """Store the data derived from a blob. An existing row is replaced only if it marks the blob as skipped."""
    if existing := find_blob(tx, key):
        if existing.summary.skip_reason is None:
            return
        tx.execute("DELETE FROM blob WHERE id = ?", (existing.id,))
    tx.execute(_INSERT, (*key, *msgspec.structs.astuple(derived.summary)))
    blob = tx.last_insert_rowid()
    if derived.units:
        tx.execute("INSERT INTO parsed VALUES (?, ?, ?)", (blob, derived.units, derived.form))
        tx.execute("INSERT INTO name (rowid, tokens) VALUES (?, ?)", (blob, derived.name_tokens))
    if derived.documents.records:
        insert_documents(tx, blob, derived.documents)


def delete_blobs(tx: Tx, blobs: Iterable[int]) -> None:
    """Delete blobs and their derived data. Change the index generation, so that all processes reload their row ids."""
    if rows := [(blob,) for blob in blobs]:
        delete_documents(tx, [blob for (blob,) in rows])
        tx.executemany("DELETE FROM name WHERE rowid = ?", rows)
        tx.executemany("DELETE FROM blob WHERE id = ?", rows)
        tx.execute("UPDATE state SET generation = random()")


def list_guessed_encodings(db: Tx) -> dict[str, str]:
    """Map the id of each blob whose encoding was guessed to that encoding."""
    query = "SELECT lower(hex(oid)), skip_detail FROM blob WHERE skip_reason IS NULL AND skip_detail != ''"
    return dict(db.execute(query))


def list_quarantined(db: Tx) -> list[int]:
    return [blob for (blob,) in db.execute("SELECT id FROM blob WHERE skip_reason = 'quarantined'")]


def count_lines_and_units(db: Tx, blobs: Iterable[int]) -> tuple[int, int]:
    """Sum the lines and symbols of these blobs. A blob that is listed twice counts twice."""
    lines, units = db.execute(
        "SELECT total(lines), total(unit_count) FROM json_each(?) JOIN blob ON blob.id = value",
        (msgspec.json.encode(list(blobs)).decode(),),
    ).get
    return int(lines), int(units)


def read_units(db: Tx, blob: int) -> list[Unit]:
    return _UNITS.decode(_read_column(db, "units", blob))


def read_form(db: Tx, blob: int) -> bytes:
    return _read_column(db, "form", blob)


def _read_column(db: Tx, column: Literal["units", "form"], blob: int) -> bytes:
    data = decompress(db.execute(f"SELECT {column} FROM parsed WHERE blob = ?", (blob,)).get)
    if data is None:
        raise IndexDamaged(
            f"{db.filename} is damaged: a file's `{column}` data is missing", "run `cortex code index --rebuild`"
        )
    return data
