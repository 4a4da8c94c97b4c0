"""The MessagePack messages between a client and the worker.

A connection carries one job: the worker's greeting, the client's RunOrder, any ProgressUpdates, then the outcome.
"""

import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Raw, Struct

from cortex import errors
from cortex.base.request_base import decode_custom, encode_custom
from cortex.code.jobs import CodeSettings, JobCaller


class CallerView(Struct, frozen=True):
    """The files that a caller sees. `mounts` is its mount table, if it is in another mount namespace than the worker.

    `is_confined` is true if the job only reads the tree of the caller's folder.
    """

    folder_identity: tuple[int, int] | None
    is_confined: bool
    mounts: bytes | None = None


class RunOrder(Struct, frozen=True, tag="run"):
    """A request to run a job, by class name. A `detached` job finishes even if its caller disconnects."""

    kind: str
    job: Raw
    caller: JobCaller
    settings: CodeSettings
    detached: bool
    trusted_folders: list[str] = []
    view: CallerView | None = None


class JobDeclined(Struct, frozen=True, tag="declined"):
    """The worker sees other files than the caller, and has not started the job."""


class ProgressUpdate(Struct, frozen=True, tag="progress"):
    done: int
    total: int
    label: str


class JobSuccess(Struct, frozen=True, tag="success"):
    result: Raw


class JobFailure(Struct, frozen=True, tag="failure"):
    kind: str
    message: str
    hint: str
    retry_after_ms: int | None

    @classmethod
    def from_error(cls, error: errors.CortexError) -> JobFailure:
        """Convert an error, escaping any bytes in file names that are not UTF-8."""
        message, hint = (text.encode(errors="backslashreplace").decode() for text in (error.message, error.hint))
        return cls(error.kind, message, hint, error.retry_after_ms)

    def to_error(self) -> errors.CortexError:
        return errors.BY_KIND.get(self.kind, errors.Internal)(self.message, self.hint, self.retry_after_ms)


def identify_caller_folder(caller: JobCaller) -> tuple[int, int] | None:
    if caller.folder and sys.platform == "linux":
        with suppress(OSError, ValueError):  # the job reports that the folder is missing
            status = Path(caller.folder).stat()
            return status.st_dev, status.st_ino
    return None


def encode(message: Struct) -> bytes:
    """Encode a message. Raises Invalid for text that cannot be encoded as UTF-8."""
    try:
        return msgspec.msgpack.encode(message, enc_hook=_encode_value)
    except UnicodeEncodeError as error:
        raise errors.Invalid(f"{error.object[:200]!a} is not valid Unicode", "use a name in UTF-8") from None


def decode(data: bytes | Raw, kind: Any) -> Any:
    """Decode a value of the type `kind`. Raises Unavailable if the other process uses different fields."""
    try:
        return msgspec.msgpack.decode(data, type=kind, dec_hook=_decode_value)
    except msgspec.DecodeError as error:
        raise make_version_error(str(error)) from None


def make_version_error(detail: str) -> errors.Unavailable:
    return errors.Unavailable(
        f"this process and the code worker are incompatible ({detail})",
        "if Cortex was updated, restart this process",
    )


def _encode_value(value: object) -> object:
    return str(value) if isinstance(value, Path) else encode_custom(value)


def _decode_value(kind: type, value: Any) -> object:
    return Path(value) if kind is Path else decode_custom(kind, value)
