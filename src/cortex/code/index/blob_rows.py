"""Queries on the index's tables of blobs and commits, and removal of the blobs that no tree uses."""

import json
from collections.abc import Container, Iterable, Sequence
from typing import Literal, NamedTuple

import msgspec

from cortex.code.compression import decompress
from cortex.code.index.blob_data import BlobKey, BlobSummary, DerivedBlob
from cortex.code.index.index_file import IndexDamaged, IndexFile
from cortex.code.index.search_rows import delete_documents, insert_documents
from cortex.code.index.terms import list_terms
from cortex.code.storage import transaction
from cortex.code.units import Unit
from cortex.db.connect import Tx, query_integer

_COLUMNS = ", ".join(BlobSummary.__struct_fields__)
_FIND = f"SELECT id, {_COLUMNS} FROM blob WHERE oid = unhex(?) AND path_language = ?"
_INSERT = (
    f"INSERT INTO blob (oid, path_language, {_COLUMNS})"
    f" VALUES (unhex(?), ?{', ?' * len(BlobSummary.__struct_fields__)})"
)
_UNITS = msgspec.msgpack.Decoder(list[Unit])

# Rebases and old branches leave commits that no tree has. Above this number, all are deleted and read again on demand.
STORED_COMMITS_MAX = 20_000

COLLECT_EVERY_SECONDS = 3_600
# Unused blobs stay for a while, because switching back to a branch needs them again.
UNUSED_SECONDS_MAX = 3 * 24 * 3_600
UNUSED_BLOBS_MAX = 2_000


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


# Queries on the index's table of commits. It covers the history of all trees, so callers filter by tree.


class IndexedCommit(NamedTuple):
    """A commit and the files that it changed. Search ignores a commit without paths."""

    oid: str
    subject: str
    paths: list[str]


def insert_commits(tx: Tx, commits: Iterable[IndexedCommit]) -> None:
    sql = "INSERT OR IGNORE INTO git_commit (oid, subject, paths, term_count) VALUES (unhex(?), ?, ?, ?) RETURNING id"
    documents = []
    for commit in commits:
        terms = set(list_terms(commit.subject.encode())) if commit.paths else set()
        row_id = tx.execute(sql, (commit.oid, commit.subject, json.dumps(commit.paths), len(terms))).get
        if row_id and terms:
            documents.append((row_id, " ".join(terms)))
    # With other statements in between, FTS5 would write a segment for each row.
    tx.executemany("INSERT INTO commit_word (rowid, tokens) VALUES (?, ?)", documents)


def select_missing(db: Tx, oids: Sequence[str]) -> list[str]:
    sql = "SELECT value FROM json_each(?) WHERE NOT EXISTS (SELECT 1 FROM git_commit WHERE oid = unhex(value))"
    return [oid for (oid,) in db.execute(sql, (json.dumps(oids),))]


def read_term_counts(db: Tx, oids: Sequence[str]) -> dict[int, int]:
    """Return the number of terms in each searchable commit by its row id, in the order of `oids`."""
    sql = (
        "SELECT git_commit.id, term_count FROM json_each(?) CROSS JOIN git_commit ON oid = unhex(value)"
        " WHERE term_count > 0 ORDER BY key"
    )
    return dict(db.execute(sql, (json.dumps(oids),)))


def read_commit_postings(db: Tx, term: str) -> str:
    """Return the comma-separated row ids of the commits whose subject has a term."""
    return db.execute("SELECT group_concat(rowid) FROM commit_word WHERE commit_word MATCH ?", (f'"{term}"',)).get or ""


def read_commits(db: Tx, row_ids: Sequence[int]) -> list[IndexedCommit]:
    sql = (
        "SELECT lower(hex(oid)), subject, paths FROM json_each(?) CROSS JOIN git_commit ON git_commit.id = value"
        " ORDER BY key"
    )
    rows = db.execute(sql, (json.dumps(row_ids),))
    return [IndexedCommit(oid, subject, json.loads(paths)) for oid, subject, paths in rows]


def collect_commits(tx: Tx) -> None:
    if query_integer(tx, "SELECT count(*) FROM git_commit") > STORED_COMMITS_MAX:
        tx.execute("DELETE FROM git_commit")
        tx.execute("INSERT INTO commit_word (commit_word) VALUES ('delete-all')")
        tx.execute("UPDATE state SET generation = random()")


# Garbage collection of blobs that no tree uses. Deleting a blob too early only causes it to be parsed again.


def is_collection_due(index: IndexFile, now: int) -> bool:
    return abs(now - query_integer(index.db, "SELECT collected_at FROM state")) >= COLLECT_EVERY_SECONDS


def collect_blobs(index: IndexFile, used: Container[str], now: int) -> int:
    """Delete blobs that have been unused for too long, and the oldest ones over the limit. Return their count."""
    with transaction(index.db) as tx:
        marks = [
            (None if oid in used else now, blob)
            for blob, oid, since in tx.execute("SELECT id, lower(hex(oid)), unused_since FROM blob")
            if (oid in used) != (since is None)
        ]
        tx.executemany("UPDATE blob SET unused_since = ? WHERE id = ?", marks)
        unused = tx.execute("SELECT id, unused_since FROM blob WHERE unused_since ORDER BY unused_since DESC, id DESC")
        expired = [
            blob
            for position, (blob, since) in enumerate(unused)
            if position >= UNUSED_BLOBS_MAX or now - since > UNUSED_SECONDS_MAX
        ]
        delete_blobs(tx, expired)
        collect_commits(tx)
        tx.execute("UPDATE state SET collected_at = ?", (now,))
    index.db.execute("PRAGMA incremental_vacuum").fetchall()
    index.shrink_log()
    return len(expired)
