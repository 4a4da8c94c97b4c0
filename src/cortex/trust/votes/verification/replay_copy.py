"""A separate database into which the vote ledger is replayed, so that the next verification can resume.

It is stored next to the verified state. A copy that is damaged, or that belongs to another log, is not used.
"""

import errno
import os
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import apsw

from cortex.db import migrate
from cortex.db.connect import Tx
from cortex.errors import Corrupt, Invalid
from cortex.ledger import merkle, verified_state
from cortex.trust.votes import log as logs


def open_blank(name: str) -> Tx:
    """Open a database with Cortex's tables and no rows. Writes to it are not durable."""
    connection = apsw.Connection(name)
    # SQLite needs a journal to roll back an event that the rules reject.
    connection.execute("PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; PRAGMA temp_store = MEMORY").fetchall()
    migrate.create_tables(connection)
    # The lock tells other processes that the copy is in use.
    connection.execute("BEGIN IMMEDIATE")
    return connection


class ReplayCopy:
    """An open replay copy, inside a transaction that only `keep` commits.

    `resumed` is true if the copy already had a prefix of the log.
    """

    def __init__(self, file: Path | None, existing: Tx | None) -> None:
        self._file = file
        self._temporary: Path | None = None
        self.resumed = existing is not None
        if existing is not None:
            self.tx: Tx = existing
        else:
            self._begin(on_disk=True)

    def reset(self, *, on_disk: bool = True) -> None:
        self.close()
        self.resumed = False
        self._begin(on_disk=on_disk)

    def _begin(self, *, on_disk: bool) -> None:
        self._temporary = _create_temporary(self._file) if on_disk and self._file is not None else None
        if self._temporary is not None:
            try:
                self.tx = open_blank(str(self._temporary))
                return
            except apsw.Error:  # the disk may be full, so fall back to memory
                self._temporary.unlink(missing_ok=True)
                self._temporary = None
        self.tx = open_blank(":memory:")

    def keep(self) -> str | None:
        """Save the copy for the next run to resume from. Return the reason on failure, or None."""
        try:
            self.tx.execute("COMMIT")
            self.tx.close()
            if self._temporary is not None and self._file is not None:
                _replace(self._temporary, self._file)
                self._temporary = None
        except (apsw.Error, OSError) as error:
            return f"the next verification of votes must start from the beginning ({error})"
        return None

    def close(self) -> None:
        self.tx.close()
        if self._temporary is not None:
            self._temporary.unlink(missing_ok=True)
            self._temporary = None


def get_copy_path(home: Path, database: Path) -> Path:
    return verified_state.get_state_path(home, database).with_suffix(".votes")


@contextmanager
def open_copy(file: Path | None, tx: Tx, origin: str, size: int, root: bytes, *, resume: bool) -> Iterator[ReplayCopy]:
    """Open a copy for replaying the log `origin`, which has `size` leaves and this `root`.

    With `resume`, use the copy in `file` if it holds a prefix of this log. Otherwise start with an empty one.
    """
    existing = _open_existing(file, tx, origin, size, root) if resume and file is not None else None
    copy = ReplayCopy(file, existing)
    try:
        yield copy
    finally:
        copy.close()


def _open_existing(file: Path, tx: Tx, origin: str, size: int, root: bytes) -> Tx | None:
    """Open the copy in `file` in an exclusive transaction. Return None if it is unusable."""
    if not file.is_file():
        return None
    connection = None
    try:
        connection = apsw.Connection(str(file), flags=apsw.SQLITE_OPEN_READWRITE)
        connection.execute("PRAGMA synchronous = OFF; PRAGMA temp_store = MEMORY; BEGIN EXCLUSIVE").fetchall()
        if _is_prefix(connection, tx, origin, size, root):
            return connection
    except apsw.Error:
        pass  # damaged, or in use by another verification
    if connection is not None:
        connection.close()
    return None


def _is_prefix(copy: Tx, tx: Tx, origin: str, size: int, root: bytes) -> bool:
    if migrate.read_version(copy) != len(migrate.load_migrations()):
        return False
    state = logs.read_state(copy)
    if state is None or state.origin != origin or not 0 < state.size <= size:
        return False
    try:
        proof = merkle.build_consistency_proof(state.size, size, logs.open_log(tx).read_node)
        merkle.verify_consistency(state.size, size, proof, state.root, root)
    except Corrupt, Invalid:
        return False
    return True


def _create_temporary(file: Path) -> Path | None:
    """Create a temporary file next to `file`, or return None. Leftovers of killed runs are removed first."""
    try:
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        for leftover in file.parent.glob(f".{file.name}.*"):
            if not _is_in_use(leftover):
                leftover.unlink(missing_ok=True)
        handle, name = tempfile.mkstemp(prefix=f".{file.name}.", dir=file.parent)
    except OSError:
        return None
    os.close(handle)
    return Path(name)


def _is_in_use(file: Path) -> bool:
    try:
        with closing(apsw.Connection(str(file), flags=apsw.SQLITE_OPEN_READWRITE)) as connection:
            connection.execute("BEGIN EXCLUSIVE").fetchall()
    except apsw.BusyError:
        return True
    except apsw.Error:
        return False  # not a database, so it cannot be in use
    return False


def _replace(new: Path, file: Path) -> None:
    if file.is_file() and _is_in_use(file):
        raise BlockingIOError(errno.EBUSY, "another verification is using it")
    # Delete a crashed run's journal. SQLite would otherwise replay it into the new file.
    file.with_name(f"{file.name}-journal").unlink(missing_ok=True)
    new.replace(file)
