"""Who is signed in to the dashboard, and how often somebody tried in vain."""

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
    """What is kept of one: the digest of its key, never the key. Times by a clock that only runs forward."""

    key: bytes
    since: float
    used: float


class Sessions:
    """Sessions by the digest of their cookie. The oldest one ends where there are SESSIONS_MAX."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._held: OrderedDict[bytes, _Session] = OrderedDict()

    def begin(self, key: bytes) -> str:
        """A new session of the key with this digest. Returns its cookie."""
        cookie, now = secrets.token_urlsafe(32), self._clock()
        self._held[_digest(cookie)] = _Session(key, now, now)
        while len(self._held) > SESSIONS_MAX:
            self._held.popitem(last=False)
        return cookie

    def key(self, cookie: str, *, present: bool) -> bytes | None:
        """The digest of the key that a session is of; None once it has ended.

        `present` says that a person did something: a page that refreshes itself keeps no session alive.
        """
        found, now = self._held.get(_digest(cookie)), self._clock()
        if found is None:
            return None
        if now - found.used > SESSION_IDLE_SECONDS or now - found.since > limits.SESSION_SECONDS:
            self.end(cookie)
            return None
        if present:
            found.used = now
        return found.key

    def end(self, cookie: str) -> None:
        """End a session, if there is one."""
        self._held.pop(_digest(cookie), None)


def _digest(cookie: str) -> bytes:
    return hashlib.sha256(cookie.encode("utf-8", "surrogatepass")).digest()


class LoginAttempts:
    """How many keys that were none came from an address in the last LOGINS_FAILED_SECONDS."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._failed: OrderedDict[str, list[float]] = OrderedDict()

    def check(self, address: str) -> None:
        """Raise RateLimited where there were too many."""
        recent = self._recent(address)
        if len(recent) >= LOGINS_FAILED_MAX:
            wait = LOGINS_FAILED_SECONDS - (self._clock() - recent[0])
            raise RateLimited(
                f"{LOGINS_FAILED_MAX} keys from your address were not valid",
                f"try again in {int(wait) + 1} seconds",
                retry_after_ms=int(wait * 1000) + 1,
            )

    def failed(self, address: str) -> None:
        """Note one that was none."""
        self._failed[address] = [*self._recent(address), self._clock()]
        self._failed.move_to_end(address)
        while len(self._failed) > LOGIN_ADDRESSES_MAX:
            self._failed.popitem(last=False)

    def _recent(self, address: str) -> list[float]:
        since = self._clock() - LOGINS_FAILED_SECONDS
        return [at for at in self._failed.get(address, []) if at > since]
