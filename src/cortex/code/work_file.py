"""The workspace database (`work.db`), for data that cannot be rebuilt. Unlike the index, it is never discarded."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path

import apsw
import msgspec

from cortex.code.compression import compress, decompress
from cortex.code.model import WorkspaceRecord
from cortex.code.storage import BUSY_TIMEOUT_MS, transaction
from cortex.db.connect import Tx, connect, enable_wal, query_integer
from cortex.db.sqlite_errors import translate
from cortex.errors import Corrupt, Unavailable
from cortex.git.blobs import hash_blob

WORK_FILE_NAME = "work.db"
APPLICATION_ID = 0x43747857  # "CtxW"

_CACHE_KIB = 512
_LOG_PAGES = 400
_DIFFERENCE_SHARE_MAX = 0.3
_COLUMNS = [name for name in WorkspaceRecord.__struct_fields__ if name != "id"]
_RESTORE_HINT = "restore a backup with `cortex restore FROM`"


@cache
def load_migrations() -> tuple[str, ...]:
    """Return the SQL of the files in `migrations/`, in order. A released migration must never change."""
    files = sorted(Path(__file__).with_name("migrations").glob("*.sql"))
    assert [int(file.name[:4]) for file in files] == list(range(1, len(files) + 1)), "numbered without gaps"
    return tuple(file.read_text(encoding="utf-8") for file in files)


@contextmanager
def translate_errors(path: Path | str) -> Iterator[None]:
    try:
        yield
    except apsw.Error as error:
        raise translate(error, str(path)) from error


def open_work_file(path: Path) -> Tx:
    """Connect to an existing workspace database and apply any pending migrations."""
    with ExitStack() as on_failure, translate_errors(path):
        db = connect(path, busy_timeout_ms=BUSY_TIMEOUT_MS, pages_kib=_CACHE_KIB)
        on_failure.callback(db.close)
        is_outdated = bool(_list_pending(db))
        enable_wal(db, BUSY_TIMEOUT_MS)
        db.execute(f"PRAGMA wal_autocheckpoint = {_LOG_PAGES}; PRAGMA journal_size_limit = 0").fetchall()
        if is_outdated:
            with transaction(db):
                for sql in _list_pending(db):
                    db.execute(sql).fetchall()
                db.execute(f"PRAGMA user_version = {len(load_migrations())}; PRAGMA application_id = {APPLICATION_ID}")
        on_failure.pop_all()
    return db


def _list_pending(db: Tx) -> tuple[str, ...]:
    version = query_integer(db, "PRAGMA user_version")
    if query_integer(db, "PRAGMA application_id") != APPLICATION_ID and query_integer(
        db, "SELECT count(*) FROM sqlite_schema"
    ):
        raise Corrupt(f"{db.filename} is not a Cortex workspace database", _RESTORE_HINT)
    if version > len(load_migrations()):
        raise Unavailable(f"{db.filename} was written by a newer Cortex (schema {version})", "upgrade Cortex")
    return load_migrations()[version:]


def read_record(db: Tx, workspace_id: str) -> WorkspaceRecord:
    try:
        (row,) = db.execute(f"SELECT {', '.join(_COLUMNS)} FROM workspace")
        return msgspec.convert(dict(zip(_COLUMNS, row, strict=True), id=workspace_id), WorkspaceRecord, strict=False)
    except ValueError, msgspec.ValidationError:
        raise Corrupt(f"{db.filename} has no valid workspace record", _RESTORE_HINT) from None


def write_record(db: Tx, record: WorkspaceRecord) -> None:
    with transaction(db):
        revision = query_integer(db, "SELECT coalesce(max(revision), 0) FROM workspace")
        db.execute("DELETE FROM workspace")
        db.execute(
            f"INSERT INTO workspace ({', '.join(_COLUMNS)}) VALUES ({', '.join(f':{name}' for name in _COLUMNS)})",
            msgspec.structs.asdict(record) | {"revision": revision},
        )


def count_revision(tx: Tx) -> None:
    tx.execute("UPDATE workspace SET revision = revision + 1")


def has_content(db: Tx, blob: str) -> bool:
    return bool(db.execute("SELECT 1 FROM content WHERE oid = ?", (blob,)).get)


def keep_content(tx: Tx, blob: str, content: bytes, similar: str | None = None) -> None:
    """Store a blob's content if it is new. Reuse the compression base of a `similar` blob if that saves enough."""
    if has_content(tx, blob):
        return
    data = compress(content)
    base = None
    if candidate := tx.execute("SELECT coalesce(base, oid) FROM content WHERE oid = ?", (similar,)).get:
        with suppress(Corrupt):  # a corrupt old version must not prevent storing new ones
            difference = compress(content, read_content(tx, candidate) or b"")
            if len(difference) < len(data) * _DIFFERENCE_SHARE_MAX:
                data = difference
                base = candidate
    tx.execute("INSERT INTO content (oid, size, data, base) VALUES (?, ?, ?, ?)", (blob, len(content), data, base))


def delete_contents(tx: Tx, blobs: set[str]) -> None:
    """Delete stored contents, and recompress any others that used them as a compression base."""
    for blob in blobs:
        similar = None
        for (other,) in list(tx.execute("SELECT oid FROM content WHERE base = ? ORDER BY rowid DESC", (blob,))):
            if other not in blobs and (content := read_content(tx, other)) is not None:
                tx.execute("DELETE FROM content WHERE oid = ?", (other,))
                keep_content(tx, other, content, similar)
                similar = other
        tx.execute("DELETE FROM content WHERE oid = ?", (blob,))


def erase_contents(tx: Tx, blobs: set[str]) -> None:
    """Erase contents permanently, along with everything in the database that may quote them."""
    delete_contents(tx, blobs)
    listed = msgspec.json.encode(blobs).decode()
    tx.execute("UPDATE version SET omitted = 'forgotten' WHERE oid IN (SELECT value FROM json_each(?))", (listed,))
    tx.execute("UPDATE tree SET origin_revision = NULL")  # the next fork must not rely on this content
    tx.execute("DELETE FROM command_run")  # the output of a test may quote any file
    tx.execute("DELETE FROM session_resolution WHERE text NOT NULL")


def read_content(db: Tx, blob: str) -> bytes | None:
    """Return a blob's content, verified against its id, or None if it is not stored. Raises Corrupt."""
    with translate_errors(db.filename):
        row = db.execute(
            "SELECT data, (SELECT data FROM content WHERE oid = kept.base) FROM content AS kept WHERE oid = ?", (blob,)
        ).get
    if row is None:
        return None
    data, base = row
    content = decompress(data, (base and decompress(base)) or b"")
    if content is None or hash_blob(content, "sha1" if len(blob) == 40 else "sha256") != blob:
        raise Corrupt(f"the content {blob} in {db.filename} is damaged", _RESTORE_HINT)
    return content


def list_contents(db: Tx) -> list[str]:
    return [blob for (blob,) in db.execute("SELECT oid FROM content")]
