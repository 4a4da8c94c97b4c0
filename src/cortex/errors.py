"""The errors that Cortex raises.

Each class has a stable `kind` for programs to test. Each interface maps kinds to its exit codes, HTTP statuses or MCP
results in one table. The docstrings are published in docs/reference/errors.md: run `make lists` after editing them.
"""

from collections.abc import Mapping
from typing import ClassVar, Literal

Reason = Literal[
    "closed",
    "forgotten",
    "history_rewritten",
    "no_embedder",
    "other_mount",
    "outage",
    "overloaded",
    "protocol_mismatch",
    "proxy_limit",
    "rollback",
    "split_view",
    "unknown_fact",
    "unsupported_operation",
    "unreadable_database",
    "unsaved_response",
    "users_only",
]


class CortexError(Exception):
    """The base class. `message` describes the problem, and the optional `hint` says what to do.

    `retry_after_ms` estimates when a retry may succeed. It is None if waiting does not help. `reason` is a
    code for the few causes that callers must tell apart within one kind.
    """

    kind: ClassVar[str] = "internal"

    def __init__(
        self, message: str, hint: str = "", retry_after_ms: int | None = None, *, reason: Reason | None = None
    ) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.retry_after_ms = retry_after_ms
        self.reason = reason

    @property
    def is_outage(self) -> bool:
        """True if the server cannot be used for now, so that a caller may fall back on this machine."""
        return self.reason in {"outage", "protocol_mismatch"}

    def __str__(self) -> str:
        return f"{self.message}; {self.hint}" if self.hint else self.message


class Invalid(CortexError):
    """The request or one of its values is not valid."""

    kind = "invalid"


class ParseError(Invalid):
    """Source code or a syntax pattern cannot be parsed within the size and time limits."""

    kind = "parse_error"


class Sensitive(Invalid):
    """The text contains a secret, or it contains personal data and `store.personal` is set to `refuse`."""

    kind = "sensitive"


class Unauthenticated(CortexError):
    """The credentials are missing or not valid."""

    kind = "unauthenticated"


class BadSignature(Unauthenticated):
    """A signature does not match the signed data."""

    kind = "bad_signature"


class Forbidden(CortexError):
    """The caller is not allowed to do this."""

    kind = "forbidden"


class KeyNotValid(Forbidden):
    """The signing key is unknown, revoked or rotated, or it belongs to another agent."""

    kind = "key_not_valid"


class Locked(Forbidden):
    """The admin key is encrypted and needs its passphrase."""

    kind = "locked"


class NotFound(CortexError):
    """The item does not exist, or the caller is not allowed to see it."""

    kind = "not_found"


class Forgotten(NotFound):
    """The fact was erased."""

    kind = "forgotten"


class Conflict(CortexError):
    """The request conflicts with the current state."""

    kind = "conflict"


class RevisionConflict(Conflict):
    """The fact's current revision differs from `if_revision`."""

    kind = "revision_conflict"


class Retracted(Conflict):
    """The fact was retracted."""

    kind = "retracted"


class IdConflict(Conflict):
    """The id is already used for something else."""

    kind = "id_conflict"


class KeyReused(Conflict):
    """The `Idempotency-Key` was already used for a different request."""

    kind = "key_reused"


class WrongLog(Conflict):
    """The ballot or event was signed for a different log."""

    kind = "wrong_log"


class ClockAhead(Conflict):
    """A timestamp is too far in the future, so a clock is probably wrong."""

    kind = "clock_ahead"


class TooLarge(CortexError):
    """The request exceeds a limit. The message names the limit."""

    kind = "too_large"


class RateLimited(CortexError):
    """The caller sent too many requests."""

    kind = "rate_limited"


class Corrupt(CortexError):
    """The database or another file is damaged."""

    kind = "corrupt"


class Internal(CortexError):
    """Cortex failed because of a bug."""

    kind = "internal"


class Unavailable(CortexError):
    """The operation cannot run now. For example, the database is locked, read-only or from a newer version."""

    kind = "unavailable"


class OutOfScope(Forbidden):
    """The path is outside the tree, or outside the paths that the work session may access."""

    kind = "out_of_scope"


class VersionConflict(Conflict):
    """The file is not at the expected version."""

    kind = "version_conflict"


class LockConflict(Conflict):
    """Another agent holds the lock."""

    kind = "lock_conflict"


class MergeFailed(Conflict):
    """The changes conflict and cannot be merged."""

    kind = "merge_conflict"


class SyncConflict(Conflict):
    """Files on disk changed after Cortex read them."""

    kind = "sync_conflict"


class SessionExpired(Conflict):
    """The work session has expired."""

    kind = "session_expired"


class TimedOut(Unavailable):
    """The operation did not finish before its deadline."""

    kind = "timeout"


BY_KIND: dict[str, type[CortexError]] = {
    error.kind: error
    for error in [*globals().values()]
    if isinstance(error, type) and issubclass(error, CortexError) and error is not CortexError
}


def by_kind[T](table: Mapping[str, T], error: type[CortexError]) -> T:
    """Return the table's entry for the error's kind, or else for the kind of its nearest base class."""
    return next(table[part.kind] for part in error.__mro__ if issubclass(part, CortexError) and part.kind in table)


def advise_extra(extra: str) -> str:
    """Return the hint for a missing extra. It names a path, because a package index could serve anyone's code."""
    return f'in Cortex\'s source folder, run pip install ".[{extra}]"'


def make_closed_error() -> Invalid:
    return Invalid("the memory is closed", "open it again", reason="closed")


def describe_invalid(error: Exception) -> str:
    """Return the message of a msgspec error, without the regular expression that it may quote."""
    start, separator, rest = str(error).partition("Expected `str` matching regex ")
    if not separator:
        return start
    return f"{start}Text in the wrong format" + "".join(rest.partition(" - at `")[1:])
