"""The users who wait for a model to read their messages, and the tokens that it may read in a day.

The same SQL runs on SQLite and PostgreSQL. Each statement is atomic and names one row, so none needs a transaction.
"""

import math
import secrets
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from cortex.base import times
from cortex.db.database import Database
from cortex.sessions.learned.status import MessageLearning
from cortex.settings import Settings

# Another process takes over a user this long after the last renewal of the lease.
LEASE_SECONDS = 30
# A user who never pauses gets a turn after this many times the length of a pause. A queue rests as long at most.
PAUSES_MAX = 12
# Hardly any request is smaller.
_REQUEST_TOKENS_MIN = 1_000
_HOUR_SECONDS = 3_600
_DAY_SECONDS = 86_400
_STATUS_DAYS = 7

# The tokens of a failed turn become a debt of time, which all processes share. A daily limit costs this much.
_DEBT_SECONDS_PER_LIMIT = 6 * _DAY_SECONDS
# A turn counts as a failed request of the largest size until it ends.
_TURN_TOKENS = 10_000
# Users who have failed twice in a row have a separate debt, so they cannot block the others.
_TRIES = 1
_RETRIES = 2
_DEBT_ID = f"CASE WHEN failures < 2 THEN {_TRIES} ELSE {_RETRIES} END"
# A turn begins only up to this debt. One turn adds the longest wait at most, and so do all turns beyond that debt.
_DEBT_SECONDS_MAX = {_TRIES: 6 * _HOUR_SECONDS, _RETRIES: 2 * _HOUR_SECONDS}
_WAIT_SECONDS_MAX = {_TRIES: 3 * _HOUR_SECONDS, _RETRIES: 20 * _HOUR_SECONDS}

type Rows = list[tuple[Any, ...]]
# Runs a statement with `:name` parameters, in which `@` stands for the schema.
type RunSql = Callable[[str, dict[str, Any]], Awaitable[Rows]]

_BEGIN_DAY = """
INSERT INTO @learn_day (day, daily_tokens) VALUES (:day, :limit)
ON CONFLICT (day) DO UPDATE SET daily_tokens = :limit RETURNING tokens, daily_tokens"""
# Nobody may spend more than is left for the others, and those who have not written lately leave half of the limit.
_ELIGIBLE = f"""FROM @learn_user WHERE {{waiting}} AND sent_on >= :oldest_day AND (day <> :day OR tokens < :left)
AND CASE {_DEBT_ID} WHEN {_TRIES} THEN :may_try ELSE :may_retry END"""
_DUE = f"{_ELIGIBLE} AND turn_at <= :now AND (message_at <= :paused_at OR queued_at <= :overdue_at)"
_FIND_DUE = f"SELECT project, {_DEBT_ID} {_DUE} ORDER BY sent_on DESC, turn_at LIMIT 1"
_FIND_LONGEST_DUE = f"SELECT project, {_DEBT_ID} {_DUE} ORDER BY turn_at LIMIT 1"
_FIND_NEXT = f"SELECT turn_at {_ELIGIBLE} ORDER BY turn_at LIMIT 1"
# An end that is over a day away comes from a wrong clock.
_DEBT = f"CASE WHEN learn_debt.ends_at - :now BETWEEN 0 AND {_DAY_SECONDS} THEN learn_debt.ends_at - :now ELSE 0 END"
_READ_DEBTS = f"SELECT id, {_DEBT} FROM @learn_debt"
_ADD_DEBT = f"""
INSERT INTO @learn_debt (id, ends_at) VALUES (:id, :end) ON CONFLICT (id) DO UPDATE
SET ends_at = CASE WHEN {_DEBT} + :end < :end_max THEN {_DEBT} + :end ELSE :end_max END
WHERE {_DEBT} <= :debt_max RETURNING 1"""
_CLAIM = """
UPDATE @learn_user SET holder = :holder, turn_at = :until, tokens = CASE WHEN day = :day THEN tokens ELSE 0 END,
day = :day WHERE project = :project AND turn_at <= :now RETURNING messages, failures"""
_RENEW = "UPDATE @learn_user SET turn_at = :until WHERE project = :project AND holder = :holder RETURNING 1"
_RELEASE = """
UPDATE @learn_user SET holder = NULL, turn_at = :until, failures = :failures, tokens = tokens + :tokens,
queued_at = CASE WHEN :has_unread THEN queued_at WHEN messages <> :messages THEN message_at END
WHERE project = :project AND holder = :holder RETURNING 1"""
_CHARGE = "UPDATE @learn_day SET tokens = tokens + :tokens WHERE day = :day AND tokens + :tokens <= :limit RETURNING 1"
_REPORT = "UPDATE @learn_day SET problems = problems + :count, last_problem = :problem WHERE day = :day RETURNING 1"
_READ_DAY = """
SELECT day, tokens, daily_tokens, problems, last_problem FROM @learn_day WHERE day >= :day ORDER BY day DESC LIMIT 1"""
_COUNT_WAITING = "SELECT count(*), count(nullif(failures, 0)), min(queued_at) FROM @learn_user WHERE {waiting}"


class LearningTurn(NamedTuple):
    """One process's lease on a user. `messages`, `failures` and the queue's `wakes` are counted at its start."""

    project: str
    holder: str
    day: str
    messages: int
    failures: int
    debt: int
    wakes: int


class LearningQueue:
    """The waiting users of the applications in `learn.prefixes`.

    A queue that `may_rest` sends no statement until a user can be due, so that a serverless database can suspend. Its
    owner calls `wake` after each write.
    """

    def __init__(self, run: RunSql, settings: Settings, *, may_rest: bool = False) -> None:
        self._run = run
        self._settings = settings
        self._limit = settings.learn_daily_tokens
        # A prefix has no quotes, and 36 characters follow it.
        prefixes = "', '".join(settings.learn_prefixes)
        self._waiting = f"queued_at IS NOT NULL AND substr(project, 1, length(project) - 36) IN ('{prefixes}')"
        self._may_rest = may_rest
        self._rests_until = ""
        self._wakes = 0  # shows whether a message has arrived since a search for a turn began
        self.checks = 0  # the searches for a turn, after which the metrics may have changed

    @property
    def is_resting(self) -> bool:
        return self._may_rest and times.now() < self._rests_until

    def wake(self) -> None:
        self._wakes += 1
        self._rests_until = ""

    def rest(self, wakes: int, *ends: str) -> None:
        """Rest until the first of these times or the next check, for which all processes wake the database at once."""
        if wakes == self._wakes:  # otherwise a message may have arrived after the queries
            seconds = self._settings.learn_pause_seconds * PAUSES_MAX
            self._rests_until = min([*ends, _from_now(seconds - _read_unix_time() % seconds)])

    async def claim_turn(self) -> LearningTurn | None:
        """Lease the next user who is due. Those who wrote last come first, and take turns."""
        if self.is_resting:
            return None
        self.checks += 1
        wakes = self._wakes
        now = times.now()
        pause = self._settings.learn_pause_seconds
        left = await self._count_tokens_left(now[:10])
        back_offs = await self._read_back_offs()
        ends = list(back_offs.values())
        due = {
            "now": now,
            "day": now[:10],
            "left": left,
            "may_try": _TRIES not in back_offs,
            "may_retry": _RETRIES not in back_offs,
            "oldest_day": "" if left > self._limit // 2 else times.add_seconds(now, seconds=-_DAY_SECONDS)[:10],
            "paused_at": times.add_seconds(now, seconds=-pause),
            "overdue_at": times.add_seconds(now, seconds=-pause * PAUSES_MAX),
        }
        if left >= _REQUEST_TOKENS_MIN:
            if turn := await self._lease_user(due, wakes):
                return turn
            if self._may_rest:
                ends += [end for (end,) in await self._run(_FIND_NEXT.format(waiting=self._waiting), due)]
        self.rest(wakes, *ends)
        return None

    async def renew_lease(self, turn: LearningTurn) -> None:
        await self._run(_RENEW, turn._asdict() | {"until": _from_now(LEASE_SECONDS)})

    async def end_turn(self, turn: LearningTurn, *, tokens: int, has_unread: bool, rest_seconds: float) -> None:
        """Release the user, who stays in the queue if they have unread messages or have written during the turn."""
        ending = {"tokens": tokens, "has_unread": has_unread, "until": _from_now(rest_seconds)}
        await self._run(_RELEASE, turn._asdict() | ending)
        failed_tokens = tokens if turn.failures else 0
        await self.correct_debt(turn.debt, failed_tokens)

    async def correct_debt(self, debt: int, tokens: int) -> None:
        """Replace the estimate for a turn by the tokens that it has wasted."""
        seconds = self._price(debt, tokens) - self._price(debt, _TURN_TOKENS)
        await self._add_debt(debt, seconds)

    async def charge(self, turn: LearningTurn, tokens: int) -> bool:
        """Add to the day's tokens, unless that would exceed the limit. A negative number is a refund."""
        return bool(await self._run(_CHARGE, {"day": turn.day, "tokens": tokens, "limit": self._limit}))

    async def record_problems(self, turn: LearningTurn, problems: list[str]) -> None:
        last = f"{turn.project}: {problems[-1]}"
        await self._run(_REPORT, {"day": turn.day, "count": len(problems), "problem": last})

    async def read_status(self) -> MessageLearning | None:
        """Return the backlog and the failures, or None if no process has learned in the background lately."""
        for day in await self._run(_READ_DAY, {"day": _from_now(-_STATUS_DAYS * _DAY_SECONDS)[:10]}):
            (waiting,) = await self._run(_COUNT_WAITING.format(waiting=self._waiting), {})
            back_offs = await self._read_back_offs()
            fields: tuple[Any, ...] = (*waiting, *day, min(back_offs.values(), default=None))
            return MessageLearning(*fields)
        return None

    async def _lease_user(self, due: dict[str, Any], wakes: int) -> LearningTurn | None:
        while users := await self._run(_FIND_DUE.format(waiting=self._waiting), due):
            ((project, debt),) = users
            if debt == _RETRIES:  # Retries are scarce, so active users must not take them all.
                oldest = await self._run(_FIND_LONGEST_DUE.format(waiting=self._waiting), due | {"may_try": False})
                ((project, debt),) = oldest or users
            if not await self._add_debt(debt, self._price(debt, _TURN_TOKENS), _DEBT_SECONDS_MAX[debt]):
                break
            lease = {"project": project, "holder": secrets.token_hex(8), "day": due["day"]}
            for row in await self._run(_CLAIM, lease | {"now": due["now"], "until": _from_now(LEASE_SECONDS)}):
                return LearningTurn(**lease, messages=row[0], failures=row[1], debt=debt, wakes=wakes)
            await self.correct_debt(debt, tokens=0)
        return None

    async def _read_back_offs(self) -> dict[int, str]:
        """Return the debts that are too high for a turn, each with the time at which that ends."""
        debts = await self._run(_READ_DEBTS, {"now": _read_unix_time()})
        waits = {debt: seconds - _DEBT_SECONDS_MAX[debt] for debt, seconds in debts}
        return {debt: _from_now(wait) for debt, wait in waits.items() if wait > 0}

    async def _add_debt(self, debt: int, seconds: int, debt_max: int = _DAY_SECONDS) -> bool:
        now = _read_unix_time()
        ends = {"end": now + seconds, "end_max": now + _DEBT_SECONDS_MAX[debt] + _WAIT_SECONDS_MAX[debt]}
        return bool(await self._run(_ADD_DEBT, ends | {"id": debt, "now": now, "debt_max": debt_max}))

    def _price(self, debt: int, tokens: int) -> int:
        """Return the seconds of debt for a failed turn."""
        return min(_WAIT_SECONDS_MAX[debt], math.ceil(_DEBT_SECONDS_PER_LIMIT * tokens / self._limit))

    async def _count_tokens_left(self, day: str) -> int:
        rows = await self._run("SELECT tokens, daily_tokens FROM @learn_day WHERE day = :day", {"day": day})
        if not rows or rows[0][1] != self._limit:
            rows = await self._run(_BEGIN_DAY, {"day": day, "limit": self._limit})
        return self._limit - int(rows[0][0])


def open_queue(database: Database, settings: Settings) -> LearningQueue:
    """Return the queue of an SQLite database."""

    async def run(statement: str, values: dict[str, Any]) -> Rows:
        access = database.write if "RETURNING" in statement else database.read
        return await access(lambda tx: tx.execute(statement.replace("@", ""), values).fetchall())

    return LearningQueue(run, settings)


def _from_now(seconds: float) -> str:
    return times.add_seconds(times.now(), seconds=seconds)


def _read_unix_time() -> int:
    return times.to_micros(times.now()) // 1_000_000
