"""Authentication and rate limiting of API keys, with a cache of their permissions."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from msgspec import structs

from cortex.admin.customers import has_customers, hide_customers
from cortex.base import limits, times
from cortex.base.project_patterns import MixedAccess
from cortex.base.system import server_state
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.errors import CortexError, RateLimited, Unauthenticated, Unavailable
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.ops.permissions import SCOPES, Permissions, SignIn
from cortex.sync.state.cluster import MemberRemoved, is_removed
from cortex.trust.access.api_key_records import has_expired, list_key_agents
from cortex.trust.ops.people import api_keys

CACHED_KEYS_MAX = 10_000


@dataclass(frozen=True, eq=False)
class ApiKeyAccess:
    """The identity and permissions of an API key.

    Instances compare by identity, so data cached for an instance is dropped when the key changes.
    """

    name: str
    grant: Permissions
    per_minute: int | None
    # True on a member that was removed from its cluster, where the key may have been revoked unnoticed.
    is_stale: bool = False


class ApiKeyCache:
    """A cache of API keys. A commit by any process invalidates it. Use it on a single event loop.

    A revoked key is therefore refused at once. Expiry needs no commit, because every lookup reads the clock.
    It also accepts the OAuth access tokens that were issued for `audience`.
    """

    def __init__(self, database: Database, clock: Callable[[], str] = times.now, audience: str | None = None) -> None:
        self._clock = clock
        self._audience = audience
        self._database = database
        # Each key's access, and the database version at which it was last read.
        self._known: dict[bytes, tuple[int | None, ApiKeyAccess | None]] = {}
        self._admission = KeyAdmission(partial(_write_last_used, database), clock)

    def admit(self, secret: str, *, allow_stale: bool = False) -> ApiKeyAccess:
        """Admit a request. Raises Unauthenticated for an unknown, revoked or expired key, or RateLimited."""
        return self.readmit(api_keys.hash_secret(secret), allow_stale=allow_stale)

    def readmit(self, hashed: bytes, *, allow_stale: bool = False) -> ApiKeyAccess:
        """Admit a request by the key's digest, for example for a user who signed in earlier."""
        access = self._look_up(hashed)
        if access is None and self._audience is not None:
            raise Unauthenticated(
                "the API key or access token is not valid", "it may have been revoked; sign in again, or ask for a key"
            )
        return self._admission.admit(access, allow_stale=allow_stale)

    def find_access(self, secret: str) -> ApiKeyAccess | None:
        """Look up a key without counting a request. Return None if it is not valid. Raises Unavailable."""
        access = self._look_up(api_keys.hash_secret(secret))
        return (
            None if access is None or access.is_stale or has_expired(access.grant.expires_at, self._clock()) else access
        )

    def is_open_grant(self, secret: str) -> bool:
        """Check for an access token whose grant has not ended. The token itself may have expired."""
        access = self._look_up(api_keys.hash_secret(secret))
        return access is not None and access.grant.sign_in is not None

    def is_unchanged(self, hashed: bytes, access: ApiKeyAccess) -> bool:
        """Check whether a key is known to still have this access. Its expiry is not checked."""
        try:
            return self._look_up(hashed) is access
        except Unavailable:
            return False

    async def flush_usage(self) -> None:
        await self._admission.flush_usage()

    def _look_up(self, hashed: bytes) -> ApiKeyAccess | None:
        version = self._database.version()
        read_at, cached = self._known.get(hashed, (None, None))
        if version is not None and version == read_at:
            return cached
        # The result is a list, because None means that the database could not be read.
        matches = self._database.try_read_now(partial(self._read, hashed=hashed))
        if matches is None:
            raise Unavailable("API keys cannot be looked up now", "try again", retry_after_ms=100)
        if not matches:
            self._known.pop(hashed, None)
            return None
        if cached is None or vars(cached) != vars(matches[0]):
            cached = matches[0]
        if len(self._known) >= CACHED_KEYS_MAX:
            self._known.clear()
        self._known[hashed] = version, cached
        return cached

    def _read(self, tx: Tx, hashed: bytes) -> list[ApiKeyAccess]:
        matches = _read_access(tx, hashed) or _read_token_access(tx, hashed, self._audience)
        return [replace(access, grant=_protect_app_users(tx, access.grant)) for access in matches]


def _protect_app_users(tx: Tx, grant: Permissions) -> Permissions:
    """Leave an application's users out of "all projects" for a person who is not a maintainer."""
    if grant.allows("admin") or "*" not in (grant.reach.patterns or ["*"]):
        return grant
    if not has_customers(tx):
        return grant  # a limited caller's reads cost more
    from cortex.trust.ops.agents import vouching  # imported late: it loads the voting modules

    return hide_customers(tx, grant) if vouching.is_person(tx, grant) else grant


class KeyAdmission:
    """The checks of a key that was looked up: its expiry and its rate limit. `write_use` saves its time of last use."""

    def __init__(self, write_use: Callable[[str], Awaitable[None]], clock: Callable[[], str] = times.now) -> None:
        self._write_use = write_use
        self._clock = clock
        # For each key: how many requests are left, and when that was computed.
        self._left = server_state.current.open_table("rate_limits", tuple[float, float])
        self._noted: dict[str, float] = {}
        self._noting: set[asyncio.Task[None]] = set()

    def admit(self, access: ApiKeyAccess | None, *, allow_stale: bool = False) -> ApiKeyAccess:
        if access is None:
            raise Unauthenticated(
                "the API key is not valid", "it may have been revoked; create one with `cortex key create --name N`"
            )
        if access.is_stale and not allow_stale:
            raise MemberRemoved
        sign_in = access.grant.sign_in
        if has_expired(access.grant.expires_at, self._clock()):
            if sign_in is not None:
                raise Unauthenticated("the access token has expired", "refresh it, or sign in again")
            raise Unauthenticated(
                f"the API key expired at {str(access.grant.expires_at)[:19]}Z",
                "ask for a new one; an admin creates it with `cortex key create --name N`",
            )
        assert access.grant.key is not None
        if access.per_minute is not None:
            parent_key = None if sign_in is None else sign_in.parent_key
            self._take_token(parent_key or access.grant.key, access.per_minute)
        if time.monotonic() - self._noted.get(access.grant.key, -limits.KEY_USED_SECONDS) >= limits.KEY_USED_SECONDS:
            self._record_use(access.grant.key)
        return access

    async def flush_usage(self) -> None:
        """Wait for pending last-use updates. Call this before closing the database."""
        if self._noting:
            await asyncio.wait(self._noting)

    def _take_token(self, key: str, per_minute: int) -> None:
        """Take one token from the key's rate-limit bucket. It holds a minute's worth and refills at a constant rate."""
        with self._left.edit() as buckets:
            now = time.monotonic()
            if key not in buckets:
                idle_keys = [other for other, (_, at) in buckets.items() if now - at > 60]
                for idle_key in idle_keys:
                    del buckets[idle_key]
            left, at = buckets.get(key, (float(per_minute), now))
            refill = (now - at) * per_minute / 60
            left = min(float(per_minute), left + refill)
            has_token = left >= 1
            if has_token:
                left -= 1
            buckets[key] = left, now
        if not has_token:
            wait = int((1 - left) * 60_000 / per_minute) + 1
            raise RateLimited(
                f"rate limit exceeded: this API key allows {per_minute} requests a minute",
                "slow down",
                retry_after_ms=wait,
            )

    def _record_use(self, key: str) -> None:
        self._noted[key] = time.monotonic()
        task = asyncio.ensure_future(self._write_use(key))
        self._noting.add(task)
        task.add_done_callback(self._noting.discard)


async def _write_last_used(database: Database, key: str) -> None:
    at = times.now()
    try:
        await database.write(
            lambda tx: tx.execute("UPDATE api_key SET last_used_at = ? WHERE id = ?", (at, key)) and None
        )
    except CortexError:
        pass  # Requests still work if the database is not writable. The update is retried a minute later.


def _read_access(tx: Tx, hashed: bytes) -> list[ApiKeyAccess]:
    row = tx.execute(
        f"SELECT {api_keys.COLUMNS} FROM api_key WHERE hash = ? AND revoked_at IS NULL", (hashed,)
    ).fetchone()
    if row is None:
        return []
    key = api_keys.decode_key_row(row)
    taken = list_key_agents(tx) if key.agent is None else frozenset[str]()
    return [ApiKeyAccess(key.name, build_permissions(key, taken), key.per_minute, is_removed(tx))]


def _read_token_access(tx: Tx, hashed: bytes, audience: str | None) -> list[ApiKeyAccess]:
    """Read an access token's permissions. They are those of its grant, or of the API key that the grant came from."""
    row: Any = tx.execute(
        "SELECT g.id, ifnull(parent.hash, k.hash), t.scope, t.expires_at, g.person_id, g.parent_key, g.client_name,"
        " g.project FROM access_token AS t JOIN oauth_grant AS g ON g.id = t.grant_id JOIN api_key AS k ON k.id = g.id"
        " LEFT JOIN api_key AS parent ON parent.id = g.parent_key"
        " WHERE t.hash = ? AND g.audience = ? AND k.revoked_at IS NULL AND g.parent_key IS parent.id",
        (hashed, audience),
    ).fetchone()
    if row is None:
        return []
    grant_id, key_hash, scope, expires_at, *details = row
    matches = _read_access(tx, key_hash)
    if not matches:
        return []
    widest = matches[0].grant
    permissions = replace(
        widest,
        key=grant_id,
        scope=min(scope, widest.scope, key=SCOPES.index),
        expires_at=min(expires_at, widest.expires_at or expires_at),
        sign_in=SignIn(*details),
    )
    if permissions.mixed is not None and permissions.person_id is not None:
        permissions = replace(permissions, mixed=structs.replace(permissions.mixed, is_additive=True))
    return [replace(matches[0], grant=permissions)]


def build_permissions(key: api_keys.ApiKey, taken: frozenset[str]) -> Permissions:
    mixed = None
    if key.projects is not None and key.read_projects:
        mixed = MixedAccess(tuple(key.projects), tuple(key.read_projects))
    return Permissions(
        scope=key.scopes[-1],
        reach=EVERYWHERE if key.projects is None else ProjectAccess((*key.projects, *key.read_projects)),
        mixed=mixed,
        agent=key.agent,
        key=key.id,
        taken=taken,
        expires_at=key.expires_at,
        key_name=key.name,
    )
