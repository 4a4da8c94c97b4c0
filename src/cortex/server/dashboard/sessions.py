"""Dashboard sessions, and rate limiting of failed sign-ins."""

import hashlib
import secrets
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from cortex.base import limits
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


class Sessions:
    """Sessions keyed by the digest of their cookie. Beyond SESSIONS_MAX, the oldest is evicted."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._sessions: OrderedDict[bytes, _Session] = OrderedDict()

    def begin(self, key: bytes) -> str:
        """Start a session for the API key with this digest, and return its cookie."""
        cookie = secrets.token_urlsafe(32)
        now = self._clock()
        self._sessions[_hash_cookie(cookie)] = _Session(key, now, now)
        while len(self._sessions) > SESSIONS_MAX:
            self._sessions.popitem(last=False)
        return cookie

    def get_key_digest(self, cookie: str, *, present: bool) -> bytes | None:
        """Return the digest of a session's API key, or None if the session has ended.

        `present` means that a person made the request. Automatic refreshes do not keep a session alive.
        """
        session = self._sessions.get(_hash_cookie(cookie))
        now = self._clock()
        if session is None:
            return None
        if now - session.used > SESSION_IDLE_SECONDS or now - session.since > limits.SESSION_SECONDS:
            self.end(cookie)
            return None
        if present:
            session.used = now
        return session.key

    def end(self, cookie: str) -> None:
        self._sessions.pop(_hash_cookie(cookie), None)


def _hash_cookie(cookie: str) -> bytes:
    return hashlib.sha256(cookie.encode("utf-8", "surrogatepass")).digest()


class LoginAttempts:
    """The failed sign-ins from each address in the last LOGINS_FAILED_SECONDS."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._failed: OrderedDict[str, list[float]] = OrderedDict()

    def check(self, address: str) -> None:
        recent = self._list_recent_failures(address)
        if len(recent) >= LOGINS_FAILED_MAX:
            wait = LOGINS_FAILED_SECONDS - (self._clock() - recent[0])
            raise RateLimited(
                f"too many failed sign-ins: {LOGINS_FAILED_MAX} invalid keys from your address",
                f"try again in {int(wait) + 1} seconds",
                retry_after_ms=int(wait * 1000) + 1,
            )

    def record_failure(self, address: str) -> None:
        self._failed[address] = [*self._list_recent_failures(address), self._clock()]
        self._failed.move_to_end(address)
        while len(self._failed) > LOGIN_ADDRESSES_MAX:
            self._failed.popitem(last=False)

    def _list_recent_failures(self, address: str) -> list[float]:
        since = self._clock() - LOGINS_FAILED_SECONDS
        return [at for at in self._failed.get(address, []) if at > since]
