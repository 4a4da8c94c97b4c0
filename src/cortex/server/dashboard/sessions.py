"""Dashboard sessions, and rate limiting of failed sign-ins."""

import hashlib
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from cortex.base import limits
from cortex.base.system import server_state
from cortex.errors import RateLimited

SESSIONS_MAX = 1_000
SESSION_IDLE_SECONDS = 2 * 3_600
LOGINS_FAILED_MAX = 10
LOGINS_FAILED_SECONDS = 60
LOGIN_ADDRESSES_MAX = 1_000


@dataclass
class _Session:
    """A session's API key digest (never the key itself) and its monotonic timestamps."""

    key: bytes
    since: float
    used: float


class SessionStore(Protocol):
    """The link between a cookie and the digest of an API key."""

    def begin(self, key: bytes) -> str: ...

    def get_key_digest(self, cookie: str, *, present: bool) -> bytes | None: ...

    def end(self, cookie: str) -> None: ...


class Sessions:
    """Sessions keyed by the digest of their cookie. Beyond SESSIONS_MAX, the oldest is evicted."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._sessions = server_state.current.open_table("sessions", _Session)

    def begin(self, key: bytes) -> str:
        """Start a session for the API key with this digest, and return its cookie."""
        cookie = secrets.token_urlsafe(32)
        now = self._clock()
        with self._sessions.edit() as sessions:
            sessions[_hash_cookie(cookie)] = _Session(key, now, now)
            server_state.trim_oldest(sessions, SESSIONS_MAX)
        return cookie

    def get_key_digest(self, cookie: str, *, present: bool) -> bytes | None:
        """Return the digest of a session's API key, or None if the session has ended.

        `present` means that a person made the request. Automatic refreshes do not keep a session alive.
        """
        name = _hash_cookie(cookie)
        with self._sessions.edit() as sessions:
            session = sessions.get(name)
            now = self._clock()
            if session is None:
                return None
            if now - session.used > SESSION_IDLE_SECONDS or now - session.since > limits.SESSION_SECONDS:
                del sessions[name]
                return None
            if present:
                session.used = now
            return session.key

    def end(self, cookie: str) -> None:
        with self._sessions.edit() as sessions:
            sessions.pop(_hash_cookie(cookie), None)


def _hash_cookie(cookie: str) -> str:
    return hashlib.sha256(cookie.encode("utf-8", "surrogatepass")).hexdigest()


class LoginAttempts:
    """The failed sign-ins from each address in the last LOGINS_FAILED_SECONDS."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._failed = server_state.current.open_table("failed_logins", list[float])

    def check(self, address: str) -> None:
        with self._failed.edit() as failed:
            self._require_attempts_left(self._keep_recent(failed.get(address, [])))

    def record_failure(self, address: str) -> None:
        """Count a failure. Raises RateLimited if other workers have used up the attempts since `check`."""
        with self._failed.edit() as failed:
            recent = self._keep_recent(failed.get(address, []))
            self._require_attempts_left(recent)
            failed.pop(address, None)
            failed[address] = [*recent, self._clock()]
            server_state.trim_oldest(failed, LOGIN_ADDRESSES_MAX)

    def _require_attempts_left(self, recent: list[float]) -> None:
        if len(recent) >= LOGINS_FAILED_MAX:
            wait = LOGINS_FAILED_SECONDS - (self._clock() - recent[0])
            raise RateLimited(
                f"too many failed sign-ins: {LOGINS_FAILED_MAX} invalid keys from your address",
                f"try again in {int(wait) + 1} seconds",
                retry_after_ms=int(wait * 1000) + 1,
            )

    def _keep_recent(self, failures: list[float]) -> list[float]:
        since = self._clock() - LOGINS_FAILED_SECONDS
        return [at for at in failures if at > since]
