"""Proof of erasure: samples of a fact are taken before it is erased, and the raw files are then scanned for them."""

from collections.abc import Generator, Iterable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import apsw

from cortex.base.system.files import stat_or_none
from cortex.db.backup import UNSCRUBBED
from cortex.db.connect import Tx, query_value
from cortex.db.sqlite_errors import translate
from cortex.ledger.fact_fields import list_fields_of_type
from cortex.ledger.mark_entries import HELD_BACK
from cortex.memory.versions import histories
from cortex.settings.project_detection import USER

# The actor of an adopted `erase` entry in a user's project. The original entry may still arrive, after the flags and
# keep records that precede it in its log. Only that entry extends to the facts that were learned from a message.
ADOPTING_ACTOR = "adopted-erasure"
# The largest page size. SQLite itself never reads more at once.
_CHUNK_BYTES = 1 << 16
_PIECE_BYTES = 48
_PIECE_BYTES_MIN = 8
_PIECES_MAX = 6
_REVISIONS_MAX = 8
_VECTORS_MAX = 64
# When a project's erased facts were in the database.
_ERASED_PERIOD = (
    "SELECT min(t.ts), max(f.erased_at) FROM fact AS f CROSS JOIN transactions AS t ON t.subject = f.id"
    " WHERE f.project_id = (SELECT id FROM project WHERE name = ?) AND f.erased_at IS NOT NULL"
)
# Three erasures are not a `forget`: a device moves its `user` facts to its private database, a hub retracts and
# copies a fact whose erasure an admin chose to skip, and a hub holds back a device's import.
_WOULD_BE_FORGOTTEN = (
    "SELECT 1 FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?1"
    f" AND p.name <> '{USER}'"
    " AND NOT EXISTS (SELECT 1 FROM transactions WHERE subject = ?1 AND kind = 'retract' AND actor = 'hub')"
    f" AND NOT EXISTS (SELECT 1 FROM transactions WHERE subject = '{HELD_BACK}' || substr(?1, 9))"
)


@dataclass(frozen=True)
class Sample:
    """Bytes that a fact left in the database file.

    A salt is unique to its fact. A text fragment or a vector may also belong to other facts.
    """

    found: bytes
    of: Literal["salt", "text", "vector"]


def take_samples(tx: Tx, fact_id: str) -> tuple[Sample, ...]:
    """Sample the salts, texts, vectors and vote reasons of a fact's last revisions. Call this before erasing it."""
    rows = tx.execute(
        "SELECT salt, content FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT ?", (fact_id, _REVISIONS_MAX)
    )
    taken: list[Sample] = []
    for salt, content in rows:
        stored = content.encode()
        step = max(_PIECE_BYTES, len(stored) // _PIECES_MAX)
        pieces = [stored[at : at + _PIECE_BYTES] for at in range(0, len(stored), step)][:_PIECES_MAX]
        taken.append(Sample(salt, "salt"))
        taken += [Sample(piece, "text") for piece in pieces if len(piece) >= _PIECE_BYTES_MIN]
    reasons = tx.execute(
        "SELECT salt, reason FROM vote_reason WHERE fact = ? ORDER BY event_id DESC LIMIT ?", (fact_id, _REVISIONS_MAX)
    )
    for salt, reason in reasons:
        taken += [Sample(salt, "salt"), Sample(reason.encode()[:_PIECE_BYTES], "text")]
    taken += [Sample(codes[:_PIECE_BYTES], "vector") for codes in _read_vector_codes(tx, fact_id)]
    return tuple(dict.fromkeys(taken))


def _read_vector_codes(tx: Tx, fact_id: str) -> list[bytes]:
    """Return the vectors of a fact's last passages."""
    rows = tx.execute(
        "SELECT v.codes FROM vector AS v JOIN revision AS r ON r.id = v.revision_id WHERE r.fact_id = ?"
        " ORDER BY v.id DESC LIMIT ?",
        (fact_id, _VECTORS_MAX),
    )
    return [codes for (codes,) in rows]


def scan(path: Path, wanted: Iterable[Sample]) -> tuple[Sample, ...]:
    """Return the samples that still occur in the database file or its write-ahead log."""
    remaining = set(wanted)
    hit: set[Sample] = set()
    overlap = max((len(sample.found) for sample in remaining), default=1) - 1
    for file in (path, Path(f"{path}-wal")):
        if stat_or_none(file) is None:
            continue
        with closing(_read_chunks(file)) as chunks:
            tail = b""
            while remaining and (chunk := next(chunks, b"")):
                window = tail + chunk
                matches = {sample for sample in remaining if sample.found in window}
                hit |= matches
                remaining -= matches
                tail = window[-overlap:] if overlap else b""
    return tuple(hit)


def _read_chunks(file: Path) -> Generator[bytes]:
    """Read a file through SQLite, which keeps the descriptor open while the process has locks on the file.

    Opening and closing the file directly would drop all those locks (sqlite.org/howtocorrupt.html, 2.2).
    """
    try:
        raw = apsw.VFSFile("", str(file), [apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_MAIN_DB, 0])
        try:
            for offset in range(0, size := raw.xFileSize(), _CHUNK_BYTES):
                wanted = min(_CHUNK_BYTES, size - offset)
                # If the log was truncated in the meantime, this is a short read, which marks the end of the file.
                yield raw.xRead(wanted, offset)
        finally:
            raw.xClose()
    except apsw.Error as error:
        raise translate(error, str(file)) from error


def is_stored_elsewhere(tx: Tx, sample: Sample) -> bool:
    """Check whether a sample also occurs in data that is still stored, such as another fact's text or vector."""
    if sample.of == "vector":
        same = "SELECT 1 FROM vector WHERE substr(codes, 1, ?) = ? LIMIT 1"
        return query_value(tx, same, (len(sample.found), sample.found)) is not None
    if sample.of == "salt":
        return False
    piece = sample.found.decode(errors="ignore")
    return any(
        query_value(tx, _build_contains_sql(table, columns), (piece,)) is not None for table, columns in _TEXTS.items()
    )


# Every column that holds text supplied by callers.
_TEXTS = {
    "revision": (*list_fields_of_type("text", "line", "json"), "actor", "grams"),
    "project": ("name",),
    "import_run": ("name",),
    "entity": ("key", "name"),
    "entity_form": ("name",),
    "transactions": ("subject", "project", "actor"),
    "vote_reason": ("reason",),
    "asked_often": ("request",),
}


def _build_contains_sql(table: str, columns: tuple[str, ...]) -> str:
    return f"SELECT 1 FROM {table} WHERE {' OR '.join(f'instr({column}, ?1)' for column in columns)} LIMIT 1"


def has_erased_facts(tx: Tx) -> bool:
    return query_value(tx, "SELECT 1 FROM fact WHERE erased_at IS NOT NULL LIMIT 1") is not None


def list_unscrubbed(tx: Tx) -> list[str]:
    """Return the erased facts that may still have traces in the raw files, because they await a sweep."""
    return [row[0] for row in tx.execute(f"SELECT id FROM fact WHERE {UNSCRUBBED} ORDER BY id")]


def list_unscrubbed_in(tx: Tx, project: str) -> list[str]:
    query = f"SELECT id FROM fact WHERE {UNSCRUBBED} AND project_id = (SELECT id FROM project WHERE name = ?)"
    return [row[0] for row in tx.execute(query, (project,))]


def mark_scrubbed(tx: Tx, fact_ids: Iterable[str], at: str) -> None:
    tx.executemany("UPDATE fact SET scrubbed_at = ? WHERE id = ?", [(at, fact_id) for fact_id in fact_ids])


def would_be_forgotten(tx: Tx, fact_id: str) -> bool:
    """Check whether a peer's erasure of this fact would be a `forget`."""
    return query_value(tx, _WOULD_BE_FORGOTTEN, (fact_id,)) is not None


def is_forgotten(tx: Tx, fact_id: str) -> bool:
    return query_value(tx, f"{_WOULD_BE_FORGOTTEN} AND f.erased_at IS NOT NULL", (fact_id,)) is not None


def select_with_original_erasure(tx: Tx, fact_ids: Iterable[str]) -> list[str]:
    """Select the facts with an `erase` entry that was not adopted."""
    query = "SELECT 1 FROM transactions WHERE subject = ? AND kind = 'erase' AND actor <> ?"
    return [fact_id for fact_id in fact_ids if query_value(tx, query, (fact_id, ADOPTING_ACTOR))]


def select_unerased(tx: Tx, fact_ids: Iterable[str]) -> list[str]:
    return [one for one in fact_ids if query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ?", (one,))]


def read_erased_period(tx: Tx, project: str) -> tuple[str, str] | None:
    stored_at, erased_at = tx.execute(_ERASED_PERIOD, (project,)).get
    return None if erased_at is None else (stored_at, erased_at)


def list_private_times(tx: Tx, shared_ids: Iterable[str]) -> list[str]:
    """Return the times of the ledger entries for the private facts that these shared facts continue."""
    private_ids = [one for shared_id in shared_ids for one in histories.list_private_ids(tx, shared_id)]
    subjects = [(fact_id,) for fact_id in histories.collect_ids(tx, private_ids)]
    return [str(at) for (at,) in tx.executemany("SELECT ts FROM transactions WHERE subject = ?", subjects)]
