"""Opening the index database, and resetting it if it is damaged or was written by another version of the code."""

import hashlib
import importlib.util
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import cache
from pathlib import Path

import apsw

from cortex.code.storage import BUSY_TIMEOUT_MS, hold_lock, identify_file, transaction
from cortex.db.connect import create_file, enable_wal, open_locked, query_integer, set_lock_wait
from cortex.errors import Corrupt

INDEX_FILE_NAME = "index.db"

_PACKAGE = Path(__file__).parents[2]
# The source files that determine which text is embedded for a symbol.
_TEXT_FILES = ("code/index/documents.py", "code/index/terms.py")
# The source files that determine what the index stores.
_DERIVING_FILES = (
    "code/index/schema.sql",
    "code/index/derive.py",
    "code/index/blob_data.py",
    *_TEXT_FILES,
    "code/answers/overview.py",
    "code/units.py",
    "base/sensitive/secret_files.py",
    "documents/formats/decoding.py",
    "code/form/*.py",
    "code/languages/**/*.py",
    "code/syntax/*.py",
)
_PRAGMAS = """
PRAGMA foreign_keys = ON;
PRAGMA synchronous = NORMAL;
PRAGMA secure_delete = FAST;
PRAGMA trusted_schema = OFF;
PRAGMA cell_size_check = ON;
PRAGMA cache_size = -2048;
PRAGMA wal_autocheckpoint = 200;
PRAGMA journal_size_limit = 0;
"""


class IndexDamaged(Corrupt):
    """The index has missing or invalid data and must be rebuilt."""


# The exceptions that a damaged or unrelated database can raise.
DAMAGE = (IndexDamaged, apsw.CorruptError, apsw.NotADBError, apsw.SQLError, apsw.ConstraintError, UnicodeDecodeError)


class IndexFile:
    """The connection to a workspace's index. `generation` is the value seen by the last `check`."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / INDEX_FILE_NAME
        self._open()

    def check(self) -> bool:
        """Reopen the database if it was deleted, reset or garbage-collected. Return whether old row ids are valid."""
        if self.is_current():
            return True
        self.close()
        self._open()
        return False

    def is_current(self) -> bool:
        """Return True if nothing was deleted from the database since the last `check`."""
        return identify_file(self.path) == self._identity and self._read_generation() == self.generation

    def reset(self) -> None:
        """Empty the database in place, which is safe while other processes have it open."""
        with hold_lock(self.path.with_name("open.lock")):
            self._create_tables()

    def shrink_log(self) -> None:
        """Checkpoint and truncate the write-ahead log. Skip this if it would wait for another process."""
        self.db.set_busy_timeout(0)
        with suppress(apsw.BusyError, apsw.LockedError):
            self.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
        set_lock_wait(self.db, BUSY_TIMEOUT_MS)

    def close(self) -> None:
        self.db.close(force=True)

    def _open(self) -> None:
        with hold_lock(self.path.with_name("open.lock")):
            if not self.path.exists():
                for suffix in ("-wal", "-shm"):
                    Path(f"{self.path}{suffix}").unlink(missing_ok=True)
                create_file(self.path)
            self._connect()
            self._identity = identify_file(self.path)
            if self._read_generation() is None:
                with _keep_vectors(lambda: self.db, _hash_files(_TEXT_FILES)):
                    self._create_tables()
            self.db.execute(_PRAGMAS).fetchall()
            self.generation = query_integer(self.db, "SELECT generation FROM state")

    def _connect(self) -> None:
        self.db = open_locked(self.path)
        set_lock_wait(self.db, BUSY_TIMEOUT_MS)

    def _read_generation(self) -> object:
        try:
            return self.db.execute("SELECT generation FROM state WHERE version = ?", (compute_version(),)).get
        except (*DAMAGE, apsw.ConnectionClosedError):
            return None

    def _create_tables(self) -> None:
        self.close()  # ends any statement that the failed query left open
        self._connect()
        self._read_generation()  # lets SQLite notice the write-ahead log before the reset
        self.db.config(apsw.SQLITE_DBCONFIG_RESET_DATABASE, 1)
        self.db.execute("VACUUM")
        self.db.config(apsw.SQLITE_DBCONFIG_RESET_DATABASE, 0)
        self.db.execute("PRAGMA synchronous = NORMAL; PRAGMA auto_vacuum = INCREMENTAL; VACUUM")
        enable_wal(self.db, BUSY_TIMEOUT_MS)
        with transaction(self.db):
            self.db.execute(Path(__file__).with_name("schema.sql").read_text(encoding="utf-8"))
            versions = compute_version(), _hash_files(_TEXT_FILES)
            self.db.execute("INSERT INTO state VALUES (?, ?, random(), unixepoch())", versions)


@cache
def compute_version() -> str:
    """Hash the code and library versions that build the index, so that any change to them triggers a rebuild."""
    digest = hashlib.sha256(_hash_files(_DERIVING_FILES).encode())
    spec = importlib.util.find_spec("tree_sitter")
    if spec and spec.origin:
        packages = Path(spec.origin).parents[1]
        for distribution in sorted([*packages.glob("tree_sitter*.dist-info"), *packages.glob("chardet-*.dist-info")]):
            digest.update(distribution.name.encode())
    return digest.hexdigest()


@cache
def _hash_files(patterns: tuple[str, ...]) -> str:
    digest = hashlib.sha256()
    for pattern in patterns:
        for file in sorted(_PACKAGE.glob(pattern)):
            digest.update(file.read_bytes())
    return digest.hexdigest()


@contextmanager
def _keep_vectors(get_index: Callable[[], apsw.Connection], text_version: str) -> Iterator[None]:
    """Preserve the vectors while the `with` block resets the index, if their texts were built by `text_version`.

    Computing the embeddings again would take far longer than parsing.
    """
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
