"""Translation of SQLite errors into Cortex errors."""

from pathlib import Path

import apsw

from cortex.base.system.client_sandbox import advise_blocked_folder
from cortex.errors import Conflict, Corrupt, CortexError, Internal, Invalid, TooLarge, Unavailable


def to_caller_error(error: Exception, path: str) -> Exception:
    if isinstance(error, apsw.Error):
        return translate(error, path)
    if isinstance(error, UnicodeDecodeError):
        # Cortex stores only valid UTF-8, so these bytes come from damage or another program.
        return Corrupt(
            f"{path} is damaged (it contains text that is not UTF-8)", "restore a backup with `cortex restore FROM`"
        )
    if isinstance(error, StopIteration):
        # a future cannot carry StopIteration
        return Internal("a transaction raised StopIteration", "report this")
    return error


def translate(error: apsw.Error, path: str) -> CortexError:
    for kind, build in _TABLE:
        if isinstance(error, kind):
            return build(error, path)
    return Internal(f"unexpected SQLite error in {path}: {error}", "run `cortex doctor`", reason="unreadable_database")


def is_out_of_space(error: CortexError) -> bool:
    """Check whether SQLite failed because it could not grow a file."""
    cause = error.__cause__
    return isinstance(cause, apsw.FullError) or getattr(cause, "extendedresult", None) == apsw.SQLITE_IOERR_SHMSIZE


def _make_busy_error(_: apsw.Error, path: str) -> CortexError:
    return Unavailable(
        f"{path} is locked by another process",
        "try again; if it stays locked, find the process that has it open",
        retry_after_ms=1_000,
    )


def _make_disk_full_error(_: apsw.Error, path: str) -> CortexError:
    return Unavailable(f"no space left to write {path}; the change was not stored", "free some space")


def _make_io_error(error: apsw.Error, path: str) -> CortexError:
    if getattr(error, "extendedresult", None) == apsw.SQLITE_IOERR_SHMSIZE:
        # SQLite could not grow the -shm file that backs its shared memory.
        return _make_disk_full_error(error, path)
    return Unavailable(f"disk I/O error on {path} ({error})", "check the disk, then run `cortex doctor`")


def _make_read_only_error(_: apsw.Error, path: str) -> CortexError:
    hint = advise_blocked_folder(Path(path).parent)
    return Unavailable(f"{path} is read-only", hint or "make the file and its folder writable, or pass another --db")


def _make_corrupt_error(error: apsw.Error, path: str) -> CortexError:
    return Corrupt(f"{path} is damaged ({error})", "restore a backup with `cortex restore FROM`")


def _make_not_sqlite_error(_: apsw.Error, path: str) -> CortexError:
    return Invalid(
        f"{path} is not an SQLite file",
        "pass the path of a Cortex database, or a new path",
        reason="unreadable_database",
    )


def _make_open_error(error: apsw.Error, path: str) -> CortexError:
    hint = advise_blocked_folder(Path(path).parent) or "check that its folder exists and is readable and writable"
    return Unavailable(f"cannot open {path} ({error})", hint)


def _make_interrupted_error(_: apsw.Error, path: str) -> CortexError:
    return Unavailable(f"the read of {path} was interrupted", "try again")


def _make_too_large_error(error: apsw.Error, path: str) -> CortexError:
    return TooLarge(f"a value is too large for {path} ({error})", "store less text in one fact")


def _make_schema_error(error: apsw.Error, path: str) -> CortexError:
    return Unavailable(f"the schema of {path} changed while it was open ({error})", "restart this process")


def _make_constraint_error(error: apsw.Error, path: str) -> CortexError:
    return Conflict(f"the change violates a constraint in {path} ({error})", "read the current state and try again")


_TABLE = (
    (apsw.BusyError, _make_busy_error),
    (apsw.LockedError, _make_busy_error),
    (apsw.FullError, _make_disk_full_error),
    (apsw.ReadOnlyError, _make_read_only_error),
    (apsw.CorruptError, _make_corrupt_error),
    (apsw.NotADBError, _make_not_sqlite_error),
    (apsw.IOError, _make_io_error),
    (apsw.CantOpenError, _make_open_error),
    (apsw.InterruptError, _make_interrupted_error),
    (apsw.TooBigError, _make_too_large_error),
    (apsw.SchemaChangeError, _make_schema_error),
    (apsw.ConstraintError, _make_constraint_error),
)
