"""Learns from the messages of an application's users in the background. See sessions/DESIGN.md."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from cortex.base import metrics, token_count
from cortex.base.providers.retries import ProviderError
from cortex.errors import CortexError, Unavailable
from cortex.sessions.learned import queue as queues
from cortex.sessions.learned.queue import LearningQueue, LearningTurn
from cortex.sessions.learning.messages import Ask, learn_from_messages
from cortex.sessions.learning.models.failures import make_timeout_error
from cortex.settings import Settings

# One process waits for at most this many replies at once.
TURNS_MAX = 4
# An idle process asks the queue for a turn this often, or as often as a pause is long.
POLL_SECONDS = 15
# Each failure doubles the time until that user's next turn, and until the next turn of anyone in its slot.
USER_REST_SECONDS_MAX = 3_600
SLOT_REST_SECONDS_MAX = 240
# After this many failed turns in a row, a message that gets only unusable replies is set aside.
FAILURES_BEFORE_SETTING_ASIDE = 8
# A process that stops waits this long for the database to correct the debt of its turns.
STOP_SECONDS = 0.5
# A large backlog takes long to count, so its metrics are updated less often.
_USERS_COUNTED_PER_SECOND = 5_000

logger = logging.getLogger("cortex.learning")


class LearningSite(NamedTuple):
    """A database's queue, and the function that runs a request in a user's project."""

    queue: LearningQueue
    call_in: Callable[[str, Any], Awaitable[Any]]


def choose_poll_seconds(settings: Settings) -> float:
    return min(POLL_SECONDS, settings.learn_pause_seconds)


@dataclass
class BackgroundLearner:
    """The learning of one process. Cancelling it is as safe as killing the process: its leases expire."""

    # Returns None while another process or machine is to learn instead.
    find_site: Callable[[], Awaitable[LearningSite | None]]
    ask: Ask
    settings: Settings
    # The queue's counter of checks when the metrics were last read.
    _published_checks: int = 0

    async def run(self) -> None:
        slots = [self._repeat(self._learn_next) for _ in range(TURNS_MAX)]
        await asyncio.gather(*slots, self._repeat(self._publish_metrics), return_exceptions=True)

    async def _repeat(self, step: Callable[[], Awaitable[bool | None]]) -> None:
        """Repeat a step that returns True after a success, False after a failure, and None if it is idle."""
        failures = 0
        while True:
            try:
                result = await step()
            except Exception as error:  # noqa: BLE001 - the database may be away, and the next step tries again
                logger.warning(json.dumps({"event": "learning", "why": _describe_error(error)}))
                result = False
            failures = failures + 1 if result is False else 0
            if not result:
                await asyncio.sleep(self._choose_rest(failures, SLOT_REST_SECONDS_MAX))

    def _choose_rest(self, failures: int, seconds_max: float) -> float:
        doublings = min(max(0, failures - 1), 16)
        return min(seconds_max, choose_poll_seconds(self.settings) * (1 << doublings))

    async def _publish_metrics(self) -> None:
        site = await self.find_site()
        if site and site.queue.is_resting and site.queue.checks == self._published_checks:
            return
        self._published_checks = site.queue.checks if site else 0
        status = await site.queue.read_status() if site else None
        metrics.LEARNING_USERS.labels("waiting").set(status.users_waiting if status else 0)
        metrics.LEARNING_USERS.labels("failing").set(status.users_failing if status else 0)
        metrics.LEARNING_TOKENS.labels().set(status.tokens if status else 0)
        await asyncio.sleep(status.users_waiting / _USERS_COUNTED_PER_SECOND if status else 0)

    async def _learn_next(self) -> bool | None:
        site = await self.find_site()
        if site is None or (turn := await site.queue.claim_turn()) is None:
            return None
        renewing = asyncio.create_task(_keep_lease(site.queue, turn))
        try:
            return await self._take_turn(site, turn)
        finally:
            renewing.cancel()

    async def _take_turn(self, site: LearningSite, turn: LearningTurn) -> bool:
        """Read one batch of the user's messages. A turn fails if it has a problem and gets no further."""
        model = _MeteredModel(self, site.queue, turn)
        call = partial(site.call_in, turn.project)
        sets_aside = turn.failures >= FAILURES_BEFORE_SETTING_ASIDE
        try:
            report = await learn_from_messages(call, turn.project, model.ask, batches=1, sets_aside=sets_aside)
            problems = report.problems
            has_unread = report.messages_left > 0
            has_failed = bool(problems) and has_unread and not report.messages
        except asyncio.CancelledError:
            with suppress(CortexError, TimeoutError):  # the estimate remains, as it does if the process is killed
                await asyncio.wait_for(site.queue.correct_debt(turn.debt, model.tokens), STOP_SECONDS)
            raise
        except Exception as error:  # noqa: BLE001 - one user's damaged memory must not stop the others
            problems = [_describe_error(error)]
            has_unread = True
            has_failed = True
        if model.lacks_tokens:  # the last problem says only that the user has to wait
            problems = problems[:-1]
            has_failed = False
        for problem in problems:
            logger.warning(json.dumps({"event": "learning", "project": turn.project, "why": problem}))
        if problems:
            await site.queue.record_problems(turn, problems)
        metrics.LEARNING_TURNS.labels("failed" if has_failed else "ok").inc()
        turn = turn._replace(failures=turn.failures + 1 if has_failed else 0)
        rest = self._choose_rest(turn.failures, USER_REST_SECONDS_MAX) if has_failed else 0
        if model.lacks_tokens:
            rest = USER_REST_SECONDS_MAX
        await site.queue.end_turn(turn, tokens=model.tokens, has_unread=has_unread, rest_seconds=rest)
        if model.lacks_tokens:  # trying every waiting user would keep the database awake until the next day
            site.queue.rest(turn.wakes)
        else:
            site.queue.wake()
        return not (has_failed or model.lacks_tokens)


@dataclass
class _MeteredModel:
    """The model during one turn. A request is charged before it is sent, because the process may be killed."""

    learner: BackgroundLearner
    queue: LearningQueue
    turn: LearningTurn
    tokens: int = 0
    # True if a request did not fit in the rest of today's limit, but would fit in a new day's.
    lacks_tokens: bool = False

    async def ask(self, prompt: str) -> str:
        tokens = token_count.count(prompt)
        if not await self.queue.charge(self.turn, tokens):
            self.lacks_tokens = tokens <= self.learner.settings.learn_daily_tokens
            raise Unavailable(f"a request of {tokens:,} tokens would exceed today's limit", "raise learn.daily_tokens")
        self.tokens += tokens
        seconds = self.learner.settings.learn_timeout_seconds
        try:
            async with asyncio.timeout(seconds):
                reply = await self.learner.ask(prompt)
        except TimeoutError:
            raise make_timeout_error("the model", seconds) from None
        except ProviderError as error:
            if not error.may_be_billed:
                await self.queue.charge(self.turn, -tokens)
                self.tokens -= tokens
            raise
        if await self.learner.find_site() is None:
            raise Unavailable("dropped a reply, because another process or machine has taken over")
        return reply


async def _keep_lease(queue: LearningQueue, turn: LearningTurn) -> None:
    while True:
        await asyncio.sleep(queues.LEASE_SECONDS / 3)
        try:
            await queue.renew_lease(turn)
        except CortexError as error:  # If the lease ends, a second request is paid, but only one reply is stored.
            logger.warning(json.dumps({"event": "learning", "why": str(error)}))


def _describe_error(error: Exception) -> str:
    """Describe an error for the log and the status. An unexpected one may quote a user's text."""
    return str(error) if isinstance(error, CortexError) else f"unexpected {type(error).__name__}; report this bug"
