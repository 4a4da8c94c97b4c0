"""Answers kept for the same question, as long as nothing changed in what they were read from.

An answer is kept with the versions that its own snapshot had (memory/change_versions.py), and given again while the
file has the same ones: so it is never stale, whichever process wrote. Where facts were added since, it is looked at
again: what does not touch it gives it the new versions (memory/search/cache_revalidate.py). It also ends where a fact
begins or ceases to be true, and after some time.
"""

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeAlias, TypeVar

import msgspec
from msgspec import Struct, structs

from cortex.base import limits, metrics, times
from cortex.db.connect import Tx, integer, value
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.memory import change_order, change_versions
from cortex.memory.change_versions import Versions
from cortex.memory.runtime.redis_cache import RedisCache
from cortex.memory.time_view import effective_now

# All kept answers together, encoded: in memory they are two to four times as much.
ANSWERS_BYTES_MAX = 64 << 20
# What is kept with an answer that was found by meaning.
BASIS_BYTES = 6 << 10
# How many of the next instants at which a fact begins or ceases to be true are looked at for one of these projects.
BOUNDARIES_LOOKED = 100
# How long an answer is kept when there are more facts from the future than were looked at.
UNREAD_BOUNDARIES_SECONDS = 1

R = TypeVar("R", bound=Struct)

_HITS, _MISSES = (metrics.CACHE_LOOKUPS.labels("memory", result) for result in ("hit", "miss"))


@dataclass(frozen=True)
class CachedResult(Generic[R]):
    """An answer, the versions it was made of, and from when until when it holds.

    `last` is the last row of a revision that there was then; None where what is added changes the answer, or may do so
    in ways that nobody looks for. `basis` is what else is needed to look at it again; it stays in this process.
    """

    answer: R
    versions: Versions
    since: str
    until: str
    last: int | None = None
    basis: Any = None


# An answer as it is after what was added since `last`, in a snapshot; None where a search has to tell.
Renew: TypeAlias = Callable[[Tx, CachedResult[R]], CachedResult[R] | None]


@dataclass
class _Held:
    made: CachedResult[Any]
    # The request as a node can ask it again when it starts; None where it was asked by somebody who sees less.
    request: Struct | None
    size: int
    given: int = 0


class AnswerCache:
    """The last answers of a process, `most` at most, each for `seconds` at most. Safe for several threads."""

    def __init__(self, database: Database, most: int, seconds: int) -> None:
        self._database = database
        # Other processes of this file may have an answer; None where they share none.
        self.shared: RedisCache | None = None
        self.most = most
        self._seconds = seconds
        self._held: OrderedDict[bytes, _Held] = OrderedDict()
        # How many bytes they are, encoded.
        self._bytes = 0
        self._lock = threading.Lock()
        # How many answers were given again, and the last of them with its end.
        self.given = 0
        self._latest: tuple[Any, str] = None, ""
        # Who else keeps answers: emptied with these.
        self.followers: list[Callable[[], object]] = []
        # The versions that were read since the last commit of any process, and which that was.
        self._known: tuple[int | None, dict[tuple[str, ...] | None, Versions]] = None, {}
        # The lock of the file that these answers were kept under: another one says that a fact was forgotten.
        self._secret: bytes | None = None

    def share(self, url: str) -> None:
        """Share answers with the other processes of this file, through the Redis at `url`."""
        name = self._database.try_read_now(lambda tx: value(tx, "SELECT name FROM answer_lock"))
        if not isinstance(name, bytes):
            raise Unavailable("the file is busy", "try again")
        self.shared = RedisCache(url, name, self.clear)

    def close(self) -> None:
        """Let go of what is shared."""
        if self.shared is not None:
            self.shared.close()

    def __len__(self) -> int:
        return len(self._held)

    def get(self, question: bytes, projects: tuple[str, ...] | None, now: str) -> Any:
        """The answer to a question that reads these projects (None: all), if it is what a search would find; else None.

        Takes microseconds: to be called on the event loop.
        """
        if not self.most:
            return None
        current = self.versions(projects)
        if current is None:
            return None
        with self._lock:
            if current[0] != self._secret:
                self._held.clear()
                self._bytes = 0
                self._secret = current[0]
            found = self._held.get(question)
            if found is None or found.made.versions != current or not found.made.since <= now < found.made.until:
                if found is None or not _may_hold(found.made, current, now):
                    _MISSES.inc()
                return None
            answer = self._give(question, found.made.answer)
        self._latest = answer, found.made.until
        return answer

    def _give(self, question: bytes, answer: Any) -> Any:
        held = self._held.get(question)
        if held is not None:
            self._held.move_to_end(question)
            held.given += 1
        self.repeat()
        return with_own_lists(answer)

    def repeat(self) -> None:
        """Count an answer that is given again."""
        self.given += 1
        _HITS.inc()

    def valid_until(self, answer: Struct) -> str | None:
        """Until when the answer that `get` gave last holds, if nothing is committed before; None for any other.

        To be asked in the same round of the event loop: `Database.version` is that of the answer then.
        """
        return self._latest[1] if answer is self._latest[0] else None

    async def renewed(
        self, question: bytes, projects: tuple[str, ...] | None, clock: Callable[[], str], renew: Renew[Any]
    ) -> Any:
        """The answer to a question where facts were added since, and `renew` says that they leave it as it is.

        To be asked at once where `get` has none. The answer then has the versions of now, as if it were just made, but
        it lasts no longer than it did.
        """
        with self._lock:
            found = self._held.get(question)
        current = None if found is None else self.versions(projects)
        if found is None or current is None or not _may_hold(found.made, current, clock()):
            return None
        before = found.made

        def look(tx: Tx) -> CachedResult[Any] | None:
            wall = clock()
            now = effective_now(tx, wall)
            latest = change_versions.read_versions(tx, projects)
            after = renew(tx, before) if _may_hold(before, latest, now) else None
            until = min(before.until, holds_until(tx, projects, now, wall))
            if after is None or until <= now:
                return None
            return replace(after, versions=latest, until=until, last=last_row(tx))

        made = await self._database.read(look)
        if made is None:
            _MISSES.inc()
            return None
        self._hold(question, made, found.request, found.size)
        with self._lock:
            return self._give(question, made.answer)

    def versions(self, projects: tuple[str, ...] | None) -> Versions | None:
        """The versions that the file has now; None where that cannot be told without waiting."""
        at = self._database.version()
        known_at, known = self._known
        if at is None or at != known_at:
            known = {}
            self._known = at, known
        found = known.get(projects)
        if found is None:
            # What is read here may be newer than `at`: then that stands still no more, and it is read again.
            found = self._database.try_read_now(lambda tx: change_versions.read_versions(tx, projects))
            if found is not None and len(known) < limits.ANSWERS_MAX:
                known[projects] = found
        return found

    async def ask(self, question: bytes, projects: tuple[str, ...] | None, now: str, kind: type[R]) -> R | None:
        """As `get`, from what other processes of this file found; always None where none is shared."""
        current = self.versions(projects) if self.shared is not None else None
        if self.shared is None or current is None:
            return None
        found = await self.shared.get(question, current[0])
        made = None if found is None else _read(found, kind)
        if found is None or made is None or made.versions != current or not made.since <= now < made.until:
            return None
        self._hold(question, made, None, len(question) + len(found))
        return with_own_lists(made.answer)

    def put(self, question: bytes, made: CachedResult[Any], request: Struct | None) -> None:
        """Keep an answer, unless it is too long or holds for no time; `request` is how to ask for it again.

        Not one that was made before a fact was forgotten: it may hold that fact.
        """
        if not self.most or made.until <= made.since:
            return
        until = min(made.until, times.later(made.since, seconds=self._seconds))
        last = made.last if made.basis is None else None
        try:
            encoded = msgspec.msgpack.encode((made.versions, made.since, until, last, made.answer))
        except OverflowError:
            return  # `meta` may hold an integer beyond 64 bits, which MessagePack cannot
        size = len(question) + len(encoded)
        if size > limits.ANSWER_BYTES_MAX:
            return
        self._hold(
            question,
            replace(made, answer=with_own_lists(made.answer), until=until),
            request,
            size + (BASIS_BYTES if made.basis else 0),
        )
        if self.shared is not None:
            self.shared.put(question, made.versions[0], encoded, self._seconds)

    def _hold(self, question: bytes, made: CachedResult[Any], request: Struct | None, size: int) -> None:
        with self._lock:
            if made.versions[0] != self._secret:
                return
            before = self._held.pop(question, None)
            self._held[question] = _Held(made, request, size, before.given if before else 0)
            self._bytes += size - (before.size if before else 0)
            while len(self._held) > self.most or self._bytes > ANSWERS_BYTES_MAX:
                self._bytes -= self._held.popitem(last=False)[1].size

    def most_asked(self, most: int) -> tuple[bytes | None, list[Struct]]:
        """The requests whose answers were given again most often, and the lock that the file had then."""
        with self._lock:
            secret = self._secret
            held = [(one.given, one.request) for one in self._held.values() if one.given and one.request is not None]
        return secret, [request for _, request in sorted(held, key=lambda one: -one[0])[:most]]

    async def evict(self) -> bool | None:
        """Let go of what is shared. False where Redis cannot be reached, None where nothing is shared."""
        return None if self.shared is None else await asyncio.to_thread(self.shared.evict)

    def clear(self) -> int:
        """Keep nothing: an answer may hold what was forgotten. Returns how many there were."""
        with self._lock:
            count = len(self._held)
            self._secret = None
            self._held.clear()
            self._bytes = 0
            self._latest = None, ""
        for empty in self.followers:
            empty()
        return count


def _may_hold(made: CachedResult[Any], current: Versions, now: str) -> bool:
    """Whether an answer is out of date by no more than what was added."""
    return (
        made.last is not None and made.since <= now < made.until and change_versions.only_grew(made.versions, current)
    )


def last_row(tx: Tx) -> int:
    """The last row of a revision that there is."""
    return integer(tx, "SELECT coalesce(max(id), 0) FROM revision")


def _read(found: bytes, kind: type[R]) -> CachedResult[R] | None:
    """What another process kept; None where it is nothing of the kind."""
    try:
        form = tuple[list[Any], str, str, int | None, kind]  # type: ignore[valid-type]
        known, since, until, last, answer = msgspec.msgpack.decode(found, type=form)
    except (msgspec.MsgspecError, RecursionError):
        return None
    return CachedResult(answer, tuple(known), since, until, last)


def with_own_lists(answer: R) -> R:
    """The same answer with lists of its own: callers may change those that they are given."""
    lists = {name: list(found) for name in answer.__struct_fields__ if isinstance(found := getattr(answer, name), list)}
    return structs.replace(answer, **lists)


def holds_until(tx: Tx, projects: tuple[str, ...] | None, now: str, wall: str) -> str:
    """When time alone changes what is found in these projects, or may do so; `wall` where that is at once.

    `now` is what the snapshot takes for now, `wall` what the clock says: while the file is ahead of the clock, what is
    visible changes with the clock in more ways than one.
    """
    ahead = value(tx, "SELECT max(ts) FROM ledger_log")
    until = min(_next(tx, sql, projects, now) for sql in (_BEGINS, _ENDS))
    if not isinstance(ahead, str) or ahead <= wall:
        return until
    if not change_order.is_merged(tx):
        return wall
    # A peer's clock is fast, perhaps for good. Its next entry can move `now` ahead of the clock by up to one step.
    until = min(until, _next_recorded(tx, now))
    return max(wall, times.later(until, seconds=-limits.CLOCK_STEP_SECONDS))


def _next_recorded(tx: Tx, now: str) -> str:
    """When a fact that a clock far ahead has recorded may next become visible."""
    rows: list[Any] = tx.execute(
        "SELECT valid_from FROM revision WHERE rev >= ? ORDER BY rev LIMIT ?",
        (f"{times.micros(now) + 1:014x}", BOUNDARIES_LOOKED),
    ).fetchall()
    begins = [str(at) for (at,) in rows if at > now]
    if len(rows) == BOUNDARIES_LOOKED:
        begins.append(times.later(now, seconds=limits.CLOCK_STEP_SECONDS + UNREAD_BOUNDARIES_SECONDS))
    return min(begins, default=times.LAST)


def _next(tx: Tx, sql: str, projects: tuple[str, ...] | None, now: str) -> str:
    at = now
    rows: list[Any] = tx.execute(sql, (now,)).fetchall()
    for at, project in rows:
        if projects is None or project in projects:
            return str(at)
    # Where none of the next ones is of these projects, the last that was looked at bounds it.
    return at if len(rows) == BOUNDARIES_LOOKED else times.LAST


_NEXT = (
    "SELECT r.{0}, p.name FROM revision AS r CROSS JOIN project AS p ON p.id = r.project_id WHERE r.{0} > ? AND {1}"
    f" ORDER BY r.{{0}} LIMIT {BOUNDARIES_LOOKED}"
)
_BEGINS = _NEXT.format("valid_from", "r.valid_from > r.recorded_at")
_ENDS = _NEXT.format("valid_until", "r.valid_until IS NOT NULL")
