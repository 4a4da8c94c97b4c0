"""Authentication, and the limits on waiting requests. Use these classes on one event loop."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from cortex.base.system.thread_pool import ThreadPool
from cortex.errors import CortexError, Unavailable
from cortex.postgres import api_keys
from cortex.postgres.connections import CONNECT_SECONDS, Connections
from cortex.server.authentication import read_bearer_token
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess, KeyAdmission
from cortex.trust.ops.people.api_keys import hash_secret

# The requests that may run or wait, in all and for one user. Further ones are refused.
POSTGRES_REQUESTS_MAX = 128
USER_REQUESTS_MAX = 32
# A user's requests mostly wait for each other, so they must not take all of the store's threads.
USER_THREADS_MAX = 2
LOOKUPS_WAITING_MAX = 256
LOOKUP_CONNECTIONS_MAX = 4


class OverloadError(Exception):
    """A queue is full, so the request was not run."""


class Lookups:
    """Brief queries for API keys and health. They have their own connections, so that no write delays them."""

    def __init__(self, url: str) -> None:
        self._connections = Connections(url)
        self._threads = ThreadPool(LOOKUP_CONNECTIONS_MAX, "cortex-lookup")
        self._admission = KeyAdmission(self._record_use)
        self._waiting = 0

    async def admit(self, headers: Mapping[str, str]) -> ApiKeyAccess:
        """Authenticate a request. Nothing is cached, so a revocation on any host holds at once."""
        return await self.readmit(hash_secret(read_bearer_token(headers)))

    async def readmit(self, hashed: bytes) -> ApiKeyAccess:
        """Authenticate by an API key's digest. Raises Unauthenticated, RateLimited or OverloadError."""
        if self._waiting >= LOOKUPS_WAITING_MAX:
            raise OverloadError
        return self._admission.admit(await self.run(partial(api_keys.find_access, hashed=hashed)))

    async def run[T](self, query: Callable[[Connections], T], seconds: int = CONNECT_SECONDS) -> T:
        self._waiting += 1
        try:
            async with asyncio.timeout(seconds):
                return await asyncio.wrap_future(self._threads.submit(query, self._connections))
        except TimeoutError:
            message = f"PostgreSQL did not respond within {seconds} s{self._connections.describe_refusal()}"
            raise Unavailable(message, "try again", 1_000) from None
        finally:
            self._waiting -= 1

    def close(self) -> None:
        self._connections.disconnect()
        self._threads.shutdown()

    async def _record_use(self, key_id: str) -> None:
        with suppress(CortexError):  # a request repeats it a minute later
            await self.run(partial(api_keys.record_use, key_id=key_id))


@dataclass
class _UserQueue:
    size: int = 0
    threads: asyncio.Semaphore = field(default_factory=partial(asyncio.Semaphore, USER_THREADS_MAX))


class RequestQueue:
    """The requests that run in the store or wait for it."""

    def __init__(self) -> None:
        self._size = 0
        self._users: dict[str, _UserQueue] = {}

    def is_full(self) -> bool:
        return self._size >= POSTGRES_REQUESTS_MAX

    async def run_in_turn[T](self, name: str, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run work after the other requests with this name. Raises OverloadError.

        The work's thread cannot be interrupted, so it keeps its turn even if the client leaves.
        """
        with ExitStack() as turn:
            queue = turn.enter_context(self._join_queue(name))
            await queue.threads.acquire()
            turn.callback(queue.threads.release)
            task = asyncio.create_task(work())
            task.add_done_callback(partial(_end_turn, turn.pop_all()))
        await asyncio.wait([task])
        return task.result()

    @contextmanager
    def _join_queue(self, name: str) -> Iterator[_UserQueue]:
        queue = self._users.get(name) or _UserQueue()
        if self.is_full() or queue.size >= USER_REQUESTS_MAX:
            raise OverloadError
        self._users[name] = queue
        self._size += 1
        queue.size += 1
        try:
            yield queue
        finally:
            self._size -= 1
            queue.size -= 1
            if not queue.size:
                del self._users[name]


def _end_turn(turn: ExitStack, task: asyncio.Task[Any]) -> None:
    turn.close()
    if not task.cancelled():
        task.exception()  # Otherwise asyncio logs the error of a request whose client has left.
