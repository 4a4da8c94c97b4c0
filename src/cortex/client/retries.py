"""The rules for resending a request, so that a caller does not notice the failure of one cluster member."""

import asyncio
import time
from collections.abc import Awaitable, Callable

import httpx2

from cortex.memory.ops.facts.write import StoreFact, StoreFacts
from cortex.memory.ops.users.requests import AddUserMessages
from cortex.ops.client.responses import decode_problem
from cortex.ops.operation import Operation
from cortex.trust.ops.votes.ballots import CastVote, CastVotes

# The pause before each retry. Together they outlast an election.
RETRY_PAUSES_SECONDS = (0.1, 0.2, 0.4, 0.8, 1.6)
# A server's "try again" is followed only this long after the first attempt. A vote that waited five seconds for a
# majority gets a second attempt, but a request that ran into the default `serve.deadline_ms` does not.
RETRY_BUSY_SECONDS = 8

# The cookie that the load balancer in docs/haproxy.cfg sets.
BALANCER_COOKIE = "cortex-node"

UNSENT_ERRORS = (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.PoolTimeout)

type StatusAndBody = tuple[int, bytes]
type Sender = Callable[[], Awaitable[StatusAndBody]]

# Every member recognizes the Idempotency-Key of these writes. Other keys are known only to the member that got them.
_APPLIED_ONCE_IN_CLUSTER = (StoreFact, StoreFacts, AddUserMessages, CastVote, CastVotes)
_GATEWAY_STATUSES = (httpx2.codes.BAD_GATEWAY, httpx2.codes.SERVICE_UNAVAILABLE)


def is_safe_on_any_member(operation: Operation) -> bool:
    return operation.effect == "read" or operation.request in _APPLIED_ONCE_IN_CLUSTER


async def send_with_retries(send: Sender, *, retry_responses: bool) -> StatusAndBody:
    """Resend after a broken connection, and with `retry_responses` also after a temporary error response."""
    busy_deadline = time.monotonic() + RETRY_BUSY_SECONDS
    for pause in RETRY_PAUSES_SECONDS:
        try:
            status, body = await send()
        except (httpx2.TimeoutException, *UNSENT_ERRORS):
            raise
        except httpx2.HTTPError:
            await asyncio.sleep(pause)
            continue
        delay = _choose_delay(status, body, pause, busy_deadline) if retry_responses else None
        if delay is None:
            return status, body
        await asyncio.sleep(delay)
    return await send()


def retry_refusals(send: Sender) -> Sender:
    """Resend while an overloaded server refuses the request. That is safe for any request, since it was not run."""

    async def send_until_accepted() -> StatusAndBody:
        deadline = time.monotonic() + RETRY_BUSY_SECONDS
        while True:
            status, body = await send()
            problem = decode_problem(body) if status == httpx2.codes.SERVICE_UNAVAILABLE else None
            if problem is None or problem.reason != "overloaded":
                return status, body
            delay = _choose_delay(status, body, RETRY_PAUSES_SECONDS[0], deadline)
            if delay is None:
                return status, body
            await asyncio.sleep(delay)

    return send_until_accepted


def _choose_delay(status: int, body: bytes, pause: float, busy_deadline: float) -> float | None:
    """Return the seconds until the next attempt, or None if the response is final."""
    if status not in _GATEWAY_STATUSES:
        return None
    problem = decode_problem(body)
    if problem is None:
        return pause
    if problem.retry_after_ms is None:
        return None
    delay = max(pause, problem.retry_after_ms / 1_000)
    return delay if time.monotonic() + delay <= busy_deadline else None
