"""Storage of leases in the workspace database, and the rules for conflicts between them."""

import math
import sys
import time
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from cortex.base import times
from cortex.code.locks.jobs import TTL_SECONDS_DEFAULT, HeldLock, LockMode, TakeLock
from cortex.code.storage import transaction
from cortex.db.connect import Tx, query_integer
from cortex.errors import LockConflict, TooLarge

LEASES_MAX = 5_000


class ClockReading(NamedTuple):
    """The uptime and wall time in seconds. `boot` is the boot id, or empty if the system has none."""

    boot: str
    uptime: float
    wall_time: float

    def seconds_since(self, earlier: ClockReading) -> float:
        """Return the elapsed time, measured by uptime. After a reboot, use the wall clock, but at least the uptime."""
        if self.boot == earlier.boot and self.uptime >= earlier.uptime:
            return self.uptime - earlier.uptime
        return max(self.uptime, self.wall_time - earlier.wall_time)


def read_clock() -> ClockReading:
    """Read clocks that keep running while the machine sleeps, unlike `time.monotonic` on Linux and macOS."""
    if sys.platform == "win32":
        uptime = time.monotonic()
    else:
        uptime = time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
    return ClockReading(_read_boot_id(), uptime, time.time())


@cache
def _read_boot_id() -> str:
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return ""


class LockTarget(NamedTuple):
    """A path and everything below it, or a symbol in a file and its members."""

    path: str
    unit: str = ""

    def __str__(self) -> str:
        return f"{self.path}:{self.unit}" if self.unit else self.path or "."

    def contains(self, other: LockTarget) -> bool:
        if self.unit:
            return self.path == other.path and f"{other.unit}.".startswith(f"{self.unit}.")
        return not self.path or f"{other.path}/".startswith(f"{self.path}/")

    def overlaps(self, other: LockTarget) -> bool:
        return self.contains(other) or other.contains(self)


class LockHolder(NamedTuple):
    """An agent in a tree. The name alone is not enough, because all agents of one client share it."""

    agent: str
    tree_id: str


class Lease(NamedTuple):
    """A stored lock, with the time that it had left when it was read."""

    token: int
    target: LockTarget
    mode: LockMode
    holder: LockHolder
    tree_name: str
    reason: str
    ttl_seconds: int
    seconds_left: float

    def to_held_lock(self) -> HeldLock:
        return HeldLock(
            token=self.token,
            target=str(self.target),
            path=self.target.path,
            unit=self.target.unit or None,
            mode=self.mode,
            agent=self.holder.agent,
            tree=self.tree_name,
            reason=self.reason,
            expires_at=times.add_seconds(times.now(), seconds=self.seconds_left),
            seconds_left=math.ceil(self.seconds_left),
        )

    def make_conflict(self, hint: str) -> LockConflict:
        lock = self.to_held_lock()
        return LockConflict(f"{lock.describe()} for {lock.seconds_left:,} s more", hint)


def list_leases(db: Tx) -> list[Lease]:
    return [lease for lease in _read_leases(db) if lease.seconds_left > 0]


def take_lease(db: Tx, job: TakeLock, target: LockTarget, holder: LockHolder, tree_name: str) -> tuple[Lease, bool]:
    """Take or renew a lease, and return it with a flag that is true for a renewal. Raises LockConflict.

    A holder that changes the mode gets a new token.
    """
    mode: LockMode = "shared" if job.shared else "exclusive"
    with transaction(db) as tx:
        stored = _read_leases(tx)
        delete_leases(tx, (lease for lease in stored if lease.seconds_left <= 0))
        active_leases = [lease for lease in stored if lease.seconds_left > 0]
        for other in active_leases:
            if other.holder != holder and "exclusive" in {mode, other.mode} and other.target.overlaps(target):
                raise other.make_conflict("wait for it, or work elsewhere")
        own = [lease for lease in active_leases if (lease.holder, lease.target) == (holder, target)]
        if own and own[0].mode == mode:
            return renew_lease(tx, own[0], job), True
        if len(active_leases) - len(own) >= LEASES_MAX:
            raise TooLarge(f"too many locks: the limit is {LEASES_MAX:,}", "lock a folder instead of its files")
        delete_leases(tx, own)
        seconds = job.ttl_seconds or TTL_SECONDS_DEFAULT
        lease = Lease(_make_token(tx), target, mode, holder, tree_name, job.reason, seconds, seconds)
        _save_lease(tx, lease)
        return lease, False


def renew_lease(tx: Tx, lease: Lease, job: TakeLock) -> Lease:
    """Restart a lease's timer and keep its token. The TTL and reason change only if the job sets them."""
    seconds = job.ttl_seconds or lease.ttl_seconds
    renewed = lease._replace(reason=job.reason or lease.reason, ttl_seconds=seconds, seconds_left=seconds)
    _save_lease(tx, renewed)
    return renewed


def move_lease(tx: Tx, lease: Lease, path: str) -> None:
    tx.execute("UPDATE lease SET path = ? WHERE token = ?", (path, lease.token))


def transfer_leases(tx: Tx, tree_id: str, successor_id: str) -> None:
    tx.execute("UPDATE lease SET tree_id = ? WHERE tree_id = ?", (successor_id, tree_id))


def get_own_lease(active_leases: Iterable[Lease], token: int, agent: str) -> Lease:
    """Return the lease with a token. Raises LockConflict if it has ended or belongs to another agent."""
    lease = next((lease for lease in active_leases if lease.token == token), None)
    if lease is None:
        raise LockConflict(f"the lock {token} has expired or was released", "take it again, then read the files again")
    if lease.holder.agent != agent:
        raise lease.make_conflict("only that agent can use its token")
    return lease


def delete_leases(tx: Tx, leases: Iterable[Lease]) -> None:
    """End leases. Their tokens are never used again."""
    tx.executemany("DELETE FROM lease WHERE token = ?", [(lease.token,) for lease in leases])


def release_tree(tx: Tx, tree_id: str) -> None:
    """End all leases that were taken in a tree, as when its session ends."""
    tx.execute("DELETE FROM lease WHERE tree_id = ?", (tree_id,))


def _read_leases(db: Tx) -> list[Lease]:
    rows = db.execute("SELECT * FROM lease ORDER BY token").fetchall()
    now = read_clock()  # read the clock last: a row newer than `now` would seem to predate a reboot
    return [_make_lease(row, now) for row in rows]


def _make_lease(row: tuple[Any, ...], now: ClockReading) -> Lease:
    token, path, unit, mode, agent, tree_id, tree_name, reason, seconds, *renewed = row
    left = seconds - now.seconds_since(ClockReading(*renewed))
    return Lease(token, LockTarget(path, unit), mode, LockHolder(agent, tree_id), tree_name, reason, seconds, left)


def _save_lease(tx: Tx, lease: Lease) -> None:
    row = (lease.token, *lease.target, lease.mode, *lease.holder, lease.tree_name, lease.reason, lease.ttl_seconds)
    tx.execute("INSERT OR REPLACE INTO lease VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", (*row, *read_clock()))


def _make_token(tx: Tx) -> int:
    """Return an increasing token. The counter survives a clock rollback, and the clock survives a restored backup."""
    last = query_integer(tx, "SELECT coalesce(max(seq), 0) FROM sqlite_sequence WHERE name = 'lease'")
    return max(last + 1, int(read_clock().wall_time * 1000))
