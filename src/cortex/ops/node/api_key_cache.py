"""Who comes in with an API key: what it grants, looked up for every request, and how many requests it has left."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass

from cortex.base import limits, times
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.errors import CortexError, RateLimited, Unauthenticated, Unavailable
from cortex.memory.project_access import EVERYWHERE, ProjectAccess
from cortex.ops.node import api_keys
from cortex.ops.node_state.api_key_expiry import has_expired
from cortex.ops.node_state.api_key_records import list_key_agents
from cortex.ops.node_state.removed_member import MemberRemoved, is_removed
from cortex.ops.permissions import Permissions


@dataclass(frozen=True, eq=False)
class ApiKeyAccess:
    """Who a key stands for. Each look-up gives its own, so that what is kept by it ends with it."""

    name: str
    grant: Permissions
    per_minute: int | None
    # Read on a member that its cluster has removed, so the key may have been revoked since.
    is_stale: bool = False


class ApiKeyCache:
    """Who may call a node. What it remembers of a key holds until the next commit of any process.

    So a key that is revoked is refused from that commit on. Expiry needs no commit: every look-up reads the clock.
    To be used on one event loop.
    """

    def __init__(self, database: Database, clock: Callable[[], str] = times.now) -> None:
        self._clock = clock
        self._database = database
        self._version: int | None = None
        self._known: dict[bytes, ApiKeyAccess] = {}
        # By key: the requests left, and when that was so.
        self._left: dict[str, tuple[float, float]] = {}
        self._noted: dict[str, float] = {}
        self._noting: set[asyncio.Task[None]] = set()

    def admit(self, secret: str, *, allow_stale: bool = False) -> ApiKeyAccess:
        """Raises Unauthenticated for an unknown, revoked or expired key, RateLimited if it has no requests left."""
        return self.readmit(api_keys.digest(secret), allow_stale=allow_stale)

    def readmit(self, hashed: bytes, *, allow_stale: bool = False) -> ApiKeyAccess:
        """The same for a key of which only the digest is known, as of one that somebody signed in with."""
        found = self._look(hashed)
        if found is None:
            raise Unauthenticated(
                "the API key is not valid", "`cortex key create --name N` makes one; revoked ones stay so"
            )
        if found.is_stale and not allow_stale:
            raise MemberRemoved
        if has_expired(found.grant.expires_at, self._clock()):
            raise Unauthenticated(
                f"the API key expired at {str(found.grant.expires_at)[:19]}Z",
                "ask for a new one; an admin creates it with `cortex key create --name N`",
            )
        assert found.grant.key is not None
        if found.per_minute is not None:
            self._take(found.grant.key, found.per_minute)
        if time.monotonic() - self._noted.get(found.grant.key, -limits.KEY_USED_SECONDS) >= limits.KEY_USED_SECONDS:
            self._note(found.grant.key)
        return found

    def known(self, secret: str) -> ApiKeyAccess | None:
        """Whom a key stands for now, without taking one of its requests; None if not valid. Raises Unavailable."""
        found = self._look(api_keys.digest(secret))
        return None if found is None or found.is_stale or has_expired(found.grant.expires_at, self._clock()) else found

    async def settle(self) -> None:
        """Let what is being written down of keys in use be finished, before the file is closed."""
        if self._noting:
            await asyncio.wait(self._noting)

    def _look(self, hashed: bytes) -> ApiKeyAccess | None:
        version = self._database.version()
        if version is None or version != self._version:
            self._known.clear()
            self._version = version
        if (known := self._known.get(hashed)) is not None:
            return known
        # A list, since None says that the file could not be read.
        found = self._database.try_read_now(lambda tx: _read(tx, hashed))
        if found is None:
            raise Unavailable("API keys cannot be looked up now", "try again", retry_after_ms=100)
        if found and version is not None:
            self._known[hashed] = found[0]
        return found[0] if found else None

    def _take(self, key: str, per_minute: int) -> None:
        """Take one request out of a bucket that holds those of a minute, and fills evenly."""
        now = time.monotonic()
        left, at = self._left.get(key, (float(per_minute), now))
        left = min(float(per_minute), left + (now - at) * per_minute / 60)
        if left < 1:
            self._left[key] = left, now
            wait = int((1 - left) * 60_000 / per_minute) + 1
            raise RateLimited(f"this key has {per_minute} requests a minute", "slow down", retry_after_ms=wait)
        self._left[key] = left - 1, now

    def _note(self, key: str) -> None:
        """Write down that a key is in use. Nobody waits for it."""
        self._noted[key] = time.monotonic()
        task = asyncio.ensure_future(_used(self._database, key))
        self._noting.add(task)
        task.add_done_callback(self._noting.discard)


async def _used(database: Database, key: str) -> None:
    at = times.now()
    try:
        await database.write(
            lambda tx: tx.execute("UPDATE api_key SET last_used_at = ? WHERE id = ?", (at, key)) and None
        )
    except CortexError:
        pass  # a file that cannot be written to now still answers; the next minute tries again


def _read(tx: Tx, hashed: bytes) -> list[ApiKeyAccess]:
    row = tx.execute(
        f"SELECT {api_keys.COLUMNS} FROM api_key WHERE hash = ? AND revoked_at IS NULL", (hashed,)
    ).fetchone()
    if row is None:
        return []
    key = api_keys.of_row(row)
    reach = EVERYWHERE if key.projects is None else ProjectAccess(tuple(key.projects))
    taken = list_key_agents(tx) if key.agent is None else frozenset[str]()
    grant = Permissions(
        scope=key.scopes[-1], reach=reach, agent=key.agent, key=key.id, taken=taken, expires_at=key.expires_at
    )
    return [ApiKeyAccess(key.name, grant, key.per_minute, is_removed(tx))]
