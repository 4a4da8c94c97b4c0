"""The query cache.

A result is cached with the data versions of its snapshot (memory/facts/change_versions.py). It is reused only while the
database has the same versions, so a write from any process invalidates it. If facts were only added and do not affect
the result, it is revalidated and gets the new versions (recent_additions.py, memory/search/cache_revalidate.py). So
is a result whose projects got none of the new votes. A result also expires when a fact becomes valid or invalid, and
after a time limit.
"""

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.base import limits, metrics, times
from cortex.db.connect import Tx, query_integer, query_value
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.memory.facts import change_order, change_versions
from cortex.memory.facts.change_versions import Versions
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.runtime.redis_cache import RedisCache

if TYPE_CHECKING:
    from cortex.memory.runtime.recent_additions import RecentAdditions
    from cortex.memory.runtime.result_exchange import ResultExchange

# The limit on the encoded size of all cached results. In memory they take two to four times as much.
ANSWERS_BYTES_MAX = 64 << 20
# The estimated size of the rankings that are cached with a semantic search result.
BASIS_BYTES = 6 << 10
# To find a result's expiry, examine this many upcoming times at which a fact becomes valid or invalid.
BOUNDARIES_LOOKED = 100
# The lifetime of a result if there are more future-dated facts than were examined.
UNREAD_BOUNDARIES_SECONDS = 1
# The summaries of recent additions are dropped once they hold this many triggers, which take about 5 MB.
TRIGGERS_MAX = 50_000


_HITS, _MISSES = (metrics.CACHE_LOOKUPS.labels("memory", result) for result in ("hit", "miss"))


class CachedResult[R: Struct](Struct, frozen=True):
    """A result, the versions that it was computed from, and the period in which it is valid.

    `last` is the highest revision row when the result was computed. It is None if the result cannot be revalidated.
    `basis` and `triggers` hold more data for revalidation. `basis` is never shared with other processes. The rows after
    `last` and up to `unmatched_up_to` are known to have none of the triggers.
    """

    answer: R
    versions: Versions
    since: str
    until: str
    last: int | None = None
    basis: Any = None
    triggers: tuple[str, ...] | None = None
    unmatched_up_to: int = 0


class CacheHit(NamedTuple):
    """A result that the cache served or was just given (`is_new`), and the arguments with which it was looked up."""

    question: bytes
    projects: tuple[str, ...] | None
    result: CachedResult[Any]
    is_new: bool = False


# Updates a result for the facts added after `last`. Returns None if a new search is needed.
type Renew[R: Struct] = Callable[[Tx, CachedResult[R]], CachedResult[R] | None]


@dataclass
class _CacheEntry:
    made: CachedResult[Any]
    # The request, used to warm the cache at start-up. None if the caller had limited project access.
    request: Struct | None
    size: int
    given: int = 0


class AnswerCache:
    """A thread-safe LRU cache of up to `size_max` results, each valid for up to `seconds`."""

    def __init__(self, database: Database, size_max: int, seconds: int) -> None:
        self._database = database
        # The cache shared with other processes that use this database, if any.
        self.shared: RedisCache | None = None
        # The latest results of this server's other workers, if it has any.
        self.exchange: ResultExchange | None = None
        # The number of calls of `evict`. The other workers of a server clear their caches after each.
        self.evictions = 0
        self.most = size_max
        self._seconds = seconds
        self._entries: OrderedDict[bytes, _CacheEntry] = OrderedDict()
        # The encoded size of all entries.
        self._bytes = 0
        self._lock = threading.Lock()
        # The number of cache hits, and the latest hit with the copy that was returned for it.
        self.given = 0
        self._latest: tuple[Any, CacheHit | None] = None, None
        # Callbacks that clear dependent caches when this one is cleared.
        self.followers: list[Callable[[], object]] = []
        # The cache secret that the entries belong to. It changes when a fact is forgotten.
        self._secret: bytes | None = None
        self._additions: dict[tuple[str, ...], RecentAdditions] = {}
        self._trigger_count = 0
        self._has_few_projects = True
        # The callers that wait for each running query, by event loop, question and versions.
        self.running: dict[tuple[object, bytes, Versions], list[asyncio.Future[CachedResult[Any] | None]]] = {}

    def share(self, url: str) -> None:
        """Share results with other processes that use this database, through the Redis server at `url`."""
        name = self._database.try_read_now(lambda tx: query_value(tx, "SELECT name FROM answer_lock"))
        if not isinstance(name, bytes):
            raise Unavailable("the database is busy", "try again")
        self.shared = RedisCache(url, name, self.clear)

    def close(self) -> None:
        if self.shared is not None:
            self.shared.close()

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, question: bytes, projects: tuple[str, ...] | None, now: str) -> Any:
        """Return a query's cached result if it is still valid, else None. `projects` None means all projects.

        This takes microseconds and can run on the event loop.
        """
        current = self._read_current_versions(projects)
        if current is None:
            return None
        with self._lock:
            result = self._look_up(question, projects, current, now)
            if result is not None and self._replace_outdated(question, result, current, now):
                result = self._look_up(question, projects, current, now)
            if result is None or not _is_valid(result, current, now):
                if result is None or not _can_revalidate(result, current, now):
                    _MISSES.inc()
                return None
            answer = self._serve_hit(question, result.answer)
            self._latest = answer, CacheHit(question, projects, result)
        return answer

    def confirm(self, hit: CacheHit, now: str) -> str | None:
        """Return the expiry time of an earlier hit if `get` would return the same result now. No lookup is counted."""
        current = self._read_current_versions(hit.projects)
        if current is None:
            return None
        with self._lock:
            result = self._look_up(hit.question, hit.projects, current, now)
            if result is None or result.answer is not hit.result.answer or not _is_valid(result, current, now):
                return None
            self._entries.move_to_end(hit.question)
            self._entries[hit.question].given += 1
        return result.until

    def _replace_outdated(self, question: bytes, own: CachedResult[Any], current: Versions, now: str) -> bool:
        """Take another worker's later result if ours needs a new search. It must then pass the same checks as ours."""
        if self.exchange is None or _is_valid(own, current, now) or _can_revalidate(own, current, now):
            return False
        offered = self.exchange.get(question, current[0], own.since)
        if offered is None:
            return False
        encoded, triggers = msgspec.msgpack.decode(offered)
        result = _decode_result(encoded, type(own.answer))
        if result is None:
            return False
        entry = self._entries[question]
        self._bytes -= entry.size
        entry.made = structs.replace(result, triggers=None if triggers is None else tuple(triggers))
        entry.size = len(question) + len(encoded)
        self._bytes += entry.size
        return True

    def _read_current_versions(self, projects: tuple[str, ...] | None) -> Versions | None:
        """Return the versions for a lookup. Empty the cache first if any process has forgotten a fact."""
        current = self.read_versions(projects) if self.most else None
        if current is not None and current[0] != self._secret:
            self._reset(current[0])
        return current

    def _look_up(
        self, question: bytes, projects: tuple[str, ...] | None, current: Versions, now: str
    ) -> CachedResult[Any] | None:
        """Return a cached result, which may be outdated. Revalidate it first if that needs no reader thread."""
        entry = self._entries.get(question)
        if entry is None:
            return None
        if entry.made.versions == current:
            return entry.made
        result = self._pass_votes(entry.made, projects, current)
        entry.made = result
        if result.versions == current or result.triggers is None or result.last is None or projects is None:
            return result
        if not _can_revalidate(result, current, now):
            return result
        added = self._additions.get(projects)
        if added is not None and change_versions.has_new_votes(added.versions, current):
            added.versions = change_versions.copy_votes(added.versions, current)  # votes do not affect a summary
        if added is None or not change_versions.has_only_grown(added.versions, current):
            added = self._start_additions(projects, result.versions, result.last)
        if added.versions != current:
            self._database.try_read_now(lambda tx: self._update_additions(tx, added, projects, current, now))
        if added.versions != current or not added.first <= result.last <= added.last or added.until <= now:
            return result
        if added.has_any_after(result.triggers, result.last):
            entry.made = structs.replace(result, last=None)
        elif result.basis is not None:
            entry.made = structs.replace(
                result, unmatched_up_to=added.last
            )  # a reader thread still has to compare the vectors
        else:
            entry.made = structs.replace(
                result, versions=current, until=min(result.until, added.until), last=added.last
            )
        return entry.made

    def _pass_votes[R: Struct](
        self, result: CachedResult[R], projects: tuple[str, ...] | None, current: Versions
    ) -> CachedResult[R]:
        """Bring a result's versions past the new votes, if they are all on facts of other projects."""
        before = result.versions
        if projects is None or not change_versions.has_new_votes(before, current):
            return result
        if not self._database.try_read_now(
            lambda tx: change_versions.are_votes_elsewhere(tx, projects, before, current)
        ):
            return result
        return structs.replace(result, versions=change_versions.copy_votes(before, current))

    def _start_additions(self, projects: tuple[str, ...], versions: Versions, last: int) -> RecentAdditions:
        from cortex.memory.runtime.recent_additions import RecentAdditions  # imported late: only searches need it

        if outdated := self._additions.get(projects):
            self._trigger_count -= len(outdated.latest_row_by_trigger)
        self._additions[projects] = RecentAdditions(versions, last, last)
        return self._additions[projects]

    def _update_additions(
        self, tx: Tx, added: RecentAdditions, projects: tuple[str, ...], current: Versions, wall: str
    ) -> None:
        """Bring a summary to the `current` versions, unless the projects have changed again."""
        count_before = len(added.latest_row_by_trigger)
        with tx:  # one snapshot
            if change_versions.read_versions(tx, projects) != current:
                return
            if compute_effective_now(tx, wall) != wall:
                return  # the ledger is ahead of the clock, which only the complete check handles
            until = compute_expiry(tx, projects, wall, wall)
            added.extend(tx, projects, read_last_row(tx))
            added.versions = current
            added.until = until
        self._trigger_count += len(added.latest_row_by_trigger) - count_before
        if self._trigger_count > TRIGGERS_MAX or len(self._additions) > self.most:
            self._drop_additions()

    def _drop_additions(self) -> None:
        self._additions.clear()
        self._trigger_count = 0

    def _serve_hit(self, question: bytes, answer: Any) -> Any:
        entry = self._entries.get(question)
        if entry is not None:
            self._entries.move_to_end(question)
            entry.given += 1
        self.count_hit()
        return copy_lists(answer)

    def count_hit(self) -> None:
        self.given += 1
        _HITS.inc()

    def get_hit(self, answer: Struct) -> CacheHit | None:
        """Return the cache hit behind `answer` if `get` just returned it or `put` just took it. Otherwise return None.

        Call this in the same iteration of the event loop as `get`, while `Database.version` still matches the result.
        """
        return self._latest[1] if answer is self._latest[0] else None

    async def revalidate(
        self, question: bytes, projects: tuple[str, ...] | None, clock: Callable[[], str], renew: Renew[Any]
    ) -> Any:
        """Return a cached result if `renew` confirms it after facts were added, else None.

        Call this right after `get` misses. The result gets the current versions but keeps its expiry time.
        """
        with self._lock:
            entry = self._entries.get(question)
        current = None if entry is None else self.read_versions(projects)
        if entry is None or current is None or not _can_revalidate(entry.made, current, clock()):
            return None
        before = entry.made

        def renew_in_snapshot(tx: Tx) -> CachedResult[Any] | None:
            wall = clock()
            now = compute_effective_now(tx, wall)
            latest = change_versions.read_versions(tx, projects)
            after = renew(tx, before) if _can_revalidate(before, latest, now) else None
            until = min(before.until, compute_expiry(tx, projects, now, wall))
            if after is None or until <= now:
                return None
            return structs.replace(after, versions=latest, until=until, last=read_last_row(tx))

        result = await self._database.read(renew_in_snapshot)
        if result is None:
            _MISSES.inc()
            return None
        self._insert(question, result, entry.request, entry.size)
        with self._lock:
            return self._serve_hit(question, result.answer)

    def read_versions(self, projects: tuple[str, ...] | None) -> Versions | None:
        """Return the current versions. After a commit, one read serves all projects if there are few."""
        database = self._database
        if (
            projects
            and self._has_few_projects
            and (read := database.try_read_cached(change_versions.read_all_versions))
        ):
            common, by_project = read
            if by_project is not None:
                return (*common, *map(by_project.get, projects))
            self._has_few_projects = False
        return database.try_read_cached(change_versions.read_versions, projects)

    async def get_shared[R: Struct](
        self, question: bytes, projects: tuple[str, ...] | None, now: str, kind: type[R]
    ) -> R | None:
        """Look a result up in the shared cache. Return None on a miss, or if there is no shared cache."""
        current = self.read_versions(projects) if self.shared is not None else None
        if self.shared is None or current is None:
            return None
        encoded = await self.shared.get(question, current[0])
        result = None if encoded is None else _decode_result(encoded, kind)
        if encoded is None or result is None:
            return None
        result = self._pass_votes(result, projects, current)
        if not _is_valid(result, current, now):
            return None
        self._insert(question, result, None, len(question) + len(encoded))
        return copy_lists(result.answer)

    def put(
        self, question: bytes, projects: tuple[str, ...] | None, result: CachedResult[Any], request: Struct | None
    ) -> None:
        """Cache a result, unless it is too large or already expired. `request` is used to warm the cache later.

        A result computed before a fact was forgotten is not cached, because it may contain that fact.
        """
        if not self.most or result.until <= result.since:
            return
        until = min(result.until, times.add_seconds(result.since, seconds=self._seconds))
        last = result.last if result.basis is None else None
        try:
            encoded = msgspec.msgpack.encode((result.versions, result.since, until, last, result.answer))
        except OverflowError:
            return  # `meta` may hold an integer over 64 bits, which MessagePack cannot encode
        size = len(question) + len(encoded)
        if size > limits.ANSWER_BYTES_MAX:
            return
        # Most new queries are never repeated, so only the replacement of a result is passed on.
        if self.exchange is not None and question in self._entries and result.versions[0] == self._secret:
            offered = msgspec.msgpack.encode((encoded, result.triggers))
            self.exchange.put(question, result.versions[0], offered, result.since)
        cached = structs.replace(result, answer=copy_lists(result.answer), until=until)
        self._insert(question, cached, request, size + (BASIS_BYTES if result.basis else 0))
        with self._lock:
            if result.versions[0] == self._secret:
                self._latest = result.answer, CacheHit(question, projects, cached, is_new=True)
        if self.shared is not None:
            self.shared.put(question, result.versions[0], encoded, self._seconds)

    def _insert(self, question: bytes, result: CachedResult[Any], request: Struct | None, size: int) -> None:
        with self._lock:
            if result.versions[0] != self._secret:
                return
            before = self._entries.pop(question, None)
            self._entries[question] = _CacheEntry(result, request, size, before.given if before else 0)
            self._bytes += size - (before.size if before else 0)
            while len(self._entries) > self.most or self._bytes > ANSWERS_BYTES_MAX:
                self._bytes -= self._entries.popitem(last=False)[1].size

    def list_top_requests(self, limit: int) -> tuple[bytes | None, list[Struct]]:
        """Return the cache secret, and the requests with the most cache hits."""
        with self._lock:
            secret = self._secret
            hits = [(one.given, one.request) for one in self._entries.values() if one.given and one.request is not None]
        return secret, [request for _, request in sorted(hits, key=lambda one: -one[0])[:limit]]

    async def evict(self) -> bool | None:
        """Clear the shared cache. Return False if Redis is unreachable, and None if there is no shared cache."""
        self.evictions += 1
        return None if self.shared is None else await asyncio.to_thread(self.shared.evict)

    def clear(self) -> int:
        """Clear the cache, which may contain a forgotten fact. Return the number of entries removed."""
        return self._reset(None)

    def _reset(self, secret: bytes | None) -> int:
        with self._lock:
            count = len(self._entries)
            self._secret = secret
            self._entries.clear()
            self._bytes = 0
            self._latest = None, None
            self._drop_additions()
        if self.exchange is not None:
            self.exchange.clear()
        for empty in self.followers:
            empty()
        return count


def _is_valid(result: CachedResult[Any], current: Versions, now: str) -> bool:
    return result.versions == current and result.since <= now < result.until


def _can_revalidate(result: CachedResult[Any], current: Versions, now: str) -> bool:
    """Check whether a result is unexpired and the only changes since are additions."""
    return (
        result.last is not None
        and result.since <= now < result.until
        and change_versions.has_only_grown(result.versions, current)
    )


def read_last_row(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(max(id), 0) FROM revision")


def _decode_result[R: Struct](encoded: bytes, kind: type[R]) -> CachedResult[R] | None:
    try:
        form = tuple[list[Any], str, str, int | None, kind]  # type: ignore[valid-type]
        versions, since, until, last, answer = msgspec.msgpack.decode(encoded, type=form)
    except msgspec.MsgspecError, RecursionError:
        return None
    return CachedResult(answer, tuple(versions), since, until, last)


def copy_lists[R: Struct](answer: R) -> R:
    """Return the result with its lists copied, because callers may modify them."""
    lists = {name: field.copy() for name, field in structs.asdict(answer).items() if type(field) is list}
    return structs.replace(answer, **lists)


def compute_expiry(tx: Tx, projects: tuple[str, ...] | None, now: str, wall: str) -> str:
    """Return the earliest time at which results from these projects may change without a write.

    `now` is the snapshot's effective time and `wall` is the wall clock. If the ledger is ahead of the clock, visibility
    changes in several ways as the clock advances. The result may then expire immediately, at `wall`.
    """
    ahead, has_boundaries = tx.execute(_OUTLOOK, (now,)).get
    until = times.LAST
    if has_boundaries:
        until = min(_find_next_boundary(tx, sql, projects, now) for sql in (_BEGINS, _ENDS))
    if not isinstance(ahead, str) or ahead <= wall:
        return until
    if not change_order.is_merged(tx):
        return wall
    # A peer's clock is fast, perhaps permanently. Its next entry can move `now` up to one step ahead of the clock.
    until = min(until, _find_next_recorded(tx, now))
    return max(wall, times.add_seconds(until, seconds=-limits.CLOCK_STEP_SECONDS))


def _find_next_recorded(tx: Tx, now: str) -> str:
    """Return the next time at which a fact with a future recording time may become visible."""
    rows: list[Any] = tx.execute(
        "SELECT valid_from FROM revision WHERE rev >= ? ORDER BY rev LIMIT ?",
        (f"{times.to_micros(now) + 1:014x}", BOUNDARIES_LOOKED),
    ).fetchall()
    begins = [str(at) for (at,) in rows if at > now]
    if len(rows) == BOUNDARIES_LOOKED:
        begins.append(times.add_seconds(now, seconds=limits.CLOCK_STEP_SECONDS + UNREAD_BOUNDARIES_SECONDS))
    return min(begins, default=times.LAST)


def _find_next_boundary(tx: Tx, sql: str, projects: tuple[str, ...] | None, now: str) -> str:
    at = now
    rows: list[Any] = tx.execute(sql, (now,)).fetchall()
    for at, project in rows:
        if projects is None or project in projects:
            return str(at)
    # If none of the examined times belongs to these projects, the last of them is a safe expiry time.
    return at if len(rows) == BOUNDARIES_LOOKED else times.LAST


_NEXT = (
    "SELECT r.{0}, p.name FROM revision AS r CROSS JOIN project AS p ON p.id = r.project_id WHERE r.{0} > ? AND {1}"
    f" ORDER BY r.{{0}} LIMIT {BOUNDARIES_LOOKED}"
)
_BEGINS = _NEXT.format("valid_from", "r.valid_from > r.recorded_at")
_ENDS = _NEXT.format("valid_until", "r.valid_until IS NOT NULL")
# The ledger's latest time, and whether any fact becomes valid or invalid later. In most databases, none does.
_OUTLOOK = (
    "SELECT (SELECT max(ts) FROM ledger_log),"
    " EXISTS (SELECT 1 FROM revision WHERE valid_from > ?1 AND valid_from > recorded_at)"
    " OR EXISTS (SELECT 1 FROM revision WHERE valid_until > ?1 AND valid_until IS NOT NULL)"
)
