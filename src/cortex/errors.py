"""Every error Cortex raises on purpose, as one small tree.

    CortexError
    ├── Invalid          the request is wrong; says what was found and what is accepted
    │   ├── ParseError        source code or a syntax pattern that cannot be parsed within the limits
    │   └── Sensitive         a secret, or personal data where that is refused
    ├── Unauthenticated  no valid credentials
    │   └── BadSignature      a signature that does not fit what it signs
    ├── Forbidden        valid credentials, not allowed
    │   ├── KeyNotValid       a key that is unknown, of another agent, revoked or rotated
    │   ├── OutOfScope        a path outside the tree, or outside what a session may touch
    │   └── Locked            the admin key needs its passphrase
    ├── NotFound         nothing there, or nothing the caller may see
    │   └── Forgotten         the fact was erased
    ├── Conflict         the state does not fit the request
    │   ├── RevisionConflict  `if_revision` is not the current revision
    │   ├── Retracted         the fact is not believed any more
    │   ├── IdConflict        an id that stands for something else already
    │   ├── KeyReused         an Idempotency-Key that stands for another request
    │   ├── WrongLog          a ballot or event for another log
    │   ├── VersionConflict   a file is not at the expected version
    │   ├── LockConflict      another agent holds the lock
    │   ├── MergeFailed       two changes cannot be merged
    │   ├── SyncConflict      files on disk changed since they were read
    │   ├── SessionExpired    the session's time is over
    │   └── ClockAhead        a time further ahead than a sound clock could be
    ├── TooLarge         over a limit; names the limit
    ├── RateLimited      too many requests
    ├── Corrupt          the file does not hold what it should
    ├── Internal         a fault of ours
    └── Unavailable      could not be done now: locked, full, read-only, newer schema
        └── TimedOut          a deadline passed

Each class has a stable `kind` (what programs test), a message that says what was found, and a `hint` that says what to
do. Faces map kinds to exit codes, HTTP statuses and MCP results in one table each.
"""

from collections.abc import Mapping
from typing import ClassVar, TypeVar

T = TypeVar("T")


class CortexError(Exception):
    """The root. `message` says what was found, `hint` what to do about it (may be empty).

    `retry_after_ms` is a guess at when trying again may help; None when waiting does not help.
    """

    kind: ClassVar[str] = "internal"

    def __init__(self, message: str, hint: str = "", retry_after_ms: int | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.retry_after_ms = retry_after_ms

    def __str__(self) -> str:
        return f"{self.message}; {self.hint}" if self.hint else self.message


class Invalid(CortexError):
    kind = "invalid"


class ParseError(Invalid):
    kind = "parse_error"


class Sensitive(Invalid):
    kind = "sensitive"


class Unauthenticated(CortexError):
    kind = "unauthenticated"


class BadSignature(Unauthenticated):
    kind = "bad_signature"


class Forbidden(CortexError):
    kind = "forbidden"


class KeyNotValid(Forbidden):
    kind = "key_not_valid"


class Locked(Forbidden):
    kind = "locked"


class NotFound(CortexError):
    kind = "not_found"


class Forgotten(NotFound):
    kind = "forgotten"


class Conflict(CortexError):
    kind = "conflict"


class RevisionConflict(Conflict):
    kind = "revision_conflict"


class Retracted(Conflict):
    kind = "retracted"


class IdConflict(Conflict):
    kind = "id_conflict"


class KeyReused(Conflict):
    kind = "key_reused"


class WrongLog(Conflict):
    kind = "wrong_log"


class ClockAhead(Conflict):
    kind = "clock_ahead"


class TooLarge(CortexError):
    kind = "too_large"


class RateLimited(CortexError):
    kind = "rate_limited"


class Corrupt(CortexError):
    kind = "corrupt"


class Internal(CortexError):
    kind = "internal"


class Unavailable(CortexError):
    kind = "unavailable"


class OutOfScope(Forbidden):
    kind = "out_of_scope"


class VersionConflict(Conflict):
    kind = "version_conflict"


class LockConflict(Conflict):
    kind = "lock_conflict"


class MergeFailed(Conflict):
    kind = "merge_conflict"


class SyncConflict(Conflict):
    kind = "sync_conflict"


class SessionExpired(Conflict):
    kind = "session_expired"


class TimedOut(Unavailable):
    kind = "timeout"


BY_KIND: dict[str, type[CortexError]] = {
    error.kind: error
    for error in (
        Invalid,
        ParseError,
        Sensitive,
        Unauthenticated,
        BadSignature,
        Forbidden,
        KeyNotValid,
        Locked,
        NotFound,
        Forgotten,
        Conflict,
        RevisionConflict,
        Retracted,
        IdConflict,
        KeyReused,
        WrongLog,
        ClockAhead,
        TooLarge,
        RateLimited,
        Corrupt,
        Internal,
        Unavailable,
        OutOfScope,
        VersionConflict,
        LockConflict,
        MergeFailed,
        SyncConflict,
        SessionExpired,
        TimedOut,
    )
}


def by_kind(table: Mapping[str, T], error: type[CortexError]) -> T:
    """What a face's table has for an error: by its own kind, else by the kind that it refines."""
    return next(table[part.kind] for part in error.__mro__ if issubclass(part, CortexError) and part.kind in table)
