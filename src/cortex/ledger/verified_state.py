"""The verified state of each log, saved outside the database.

Without it, anyone who has the database and its signing key could rewrite history undetected. It also lets an
incremental verification resume. Each database path has one small JSON file in the user's Cortex home folder.
"""

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.system import files
from cortex.base.system.file_lock import hold_lock
from cortex.errors import Unavailable, describe_invalid

_HASH_CHARS = 64

_Size = Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]
_Hash = Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class VerifiedLog(Struct, frozen=True, kw_only=True):
    """A log's state at its last verification. The next one compares with it or resumes from it. Hashes are in hex."""

    origin: str
    size: _Size
    root: _Hash
    range: Annotated[str, Meta(pattern=r"\A[0-9a-f]*\Z")]
    head: _Hash
    ts: str
    verified_at: str
    # The number of entries whose texts were checked too. A verification without texts does not advance it.
    text_size: _Size = 0
    # The time of the last full verification: from the first entry, with every pass.
    whole_at: str = ""
    # The number and the chain hash of the API key records (attribution.py) at the last verification.
    key_records: tuple[_Size, str] = (0, "")

    def __post_init__(self) -> None:
        # A compact range has one subtree root for each set bit of the size.
        if len(self.range) != self.size.bit_count() * _HASH_CHARS:
            raise ValueError(f"invalid range: {len(self.range)} characters for {self.size} entries")


class ReceiptsPosition(Struct, frozen=True, kw_only=True):
    """The offset up to which a local receipt file was compared.

    `digest` covers the bytes at the start of the file and just before the offset.
    """

    name: str
    offset: _Size
    digest: _Hash


class VerifiedVotesLog(VerifiedLog, frozen=True, kw_only=True):
    """The verified state of the vote ledger. It adds the vote count, and the keys and policy then in effect."""

    votes: _Size
    vkey: str
    admin: _Hash
    policy: str
    # The number of entries whose signatures were checked too. Compare `text_size`.
    signed_size: _Size = 0
    # How far each local receipt file has been compared. A file that is not listed is compared from its start.
    receipts: list[ReceiptsPosition] = []


class VerifiedState(Struct, frozen=True, kw_only=True):
    """The verified state of one database: its transactions logs and its vote ledger."""

    path: str
    logs: list[VerifiedLog]
    votes: VerifiedVotesLog | None = None

    def find_log_state(self, origin: str) -> VerifiedLog | None:
        return next((log for log in self.logs if log.origin == origin), None)


def get_state_path(home: Path, database: Path) -> Path:
    name = hashlib.sha256(os.fsencode(database.resolve())).hexdigest()[:32]
    return home / "verified" / f"{name}.json"


def load(home: Path, database: Path) -> VerifiedState:
    """Load the verified state of a database, which is empty at first. Raises Unavailable if the file is damaged."""
    file = get_state_path(home, database)
    try:
        return msgspec.json.decode(files.read_start(file, limits.REMEMBERED_FILE_BYTES_MAX), type=VerifiedState)
    except FileNotFoundError:
        return _make_empty_state(database)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, OSError) as error:
        raise Unavailable(
            f"cannot read {file}, the verified state of {database}: {describe_invalid(error)}",
            "restore the file, or remove it to skip the comparison with earlier verifications",
        ) from None


def has_log(home: Path, origin: str) -> bool:
    """Check whether the verified state of any database mentions a log. An unreadable file counts as a match."""
    try:
        state_files = [file for file in (home / "verified").iterdir() if file.suffix == ".json"]
        return any(origin.encode() in files.read_start(file, limits.REMEMBERED_FILE_BYTES_MAX) for file in state_files)
    except OSError as error:
        return not isinstance(error, FileNotFoundError) or files.stat_or_none(home / "verified") is not None


def save(home: Path, database: Path, logs: list[VerifiedLog]) -> str | None:

    def replace_logs(before: VerifiedState) -> VerifiedState:
        return structs.replace(before, logs=logs)

    return update(home, database, replace_logs, replace_damaged=True)


def update(
    home: Path, database: Path, change: Callable[[VerifiedState], VerifiedState], *, replace_damaged: bool = False
) -> str | None:
    """Apply `change` to the verified state atomically, one process at a time.

    With `replace_damaged`, a damaged file counts as empty. Return None, or the reason why the file could not be
    written. That is not an error, because the verification result is still valid.
    """
    file = get_state_path(home, database)
    try:
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with _lock_folder(file.parent):
            after = change(_load_for_update(home, database, replace_damaged))
            files.replace_atomically(file, msgspec.json.encode(structs.replace(after, path=str(database.resolve()))))
    except OSError as error:
        return f"cannot save the verified state in {file.parent}: {error.strerror}"
    except Unavailable as error:
        return f"cannot save the verified state: {error.message}"
    return None


def _load_for_update(home: Path, database: Path, replace_damaged: bool) -> VerifiedState:
    try:
        return load(home, database)
    except Unavailable:
        if not replace_damaged:
            raise
        return _make_empty_state(database)


def _make_empty_state(database: Path) -> VerifiedState:
    return VerifiedState(path=str(database.resolve()), logs=[])


@contextmanager
def _lock_folder(folder: Path) -> Iterator[None]:
    """Lock the folder against other processes. Windows cannot open a folder, so there the last writer wins."""
    if os.name != "posix":
        yield
        return
    handle = os.open(folder, os.O_RDONLY)
    try:
        with hold_lock(handle, folder):
            yield
    finally:
        os.close(handle)
