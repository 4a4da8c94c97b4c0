"""Access to an open memory for adapters that offer both synchronous and asynchronous methods.

Each adapter's logic is written once, as coroutines. With a memory from `cortex.open`, `call` blocks and never suspends,
so those coroutines run without an event loop.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, cast

from msgspec import Struct, json, structs

from cortex.base import limits
from cortex.base.batches import split_batches
from cortex.client.api import Cortex, SyncCortex
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, Unavailable, advise_extra
from cortex.memory.model import Fact
from cortex.ops.operation import Request
from cortex.requests import ForgetFact, ForgetFacts, ListFacts, NewFact, RetractFact, RetractFacts, StoreFacts

# The number of attempts at a change while other processes keep changing the same fact.
ATTEMPTS_MAX = 50


logger = logging.getLogger("cortex.integrations")


class AdapterConnection:
    """An open memory, with an adapter's options for secrets and deletion.

    A delete erases, and a later sweep scrubs the raw files. If `erase` is True, it scrubs them at once. If it is False,
    a delete only retracts.
    """

    def __init__(self, memory: Cortex | SyncCortex, *, allow_secret: bool, erase: bool | None) -> None:
        if not isinstance(memory, Cortex | SyncCortex):
            raise Invalid(
                f"expected an open memory, not {type(memory).__name__}",
                "pass the memory from `with cortex.open(...) as memory:`",
            )
        self._memory = memory
        self.allow_secret = allow_secret
        self.erase = erase is not False
        self._waits = erase is True

    def require_blocking(self) -> None:
        if isinstance(self._memory, Cortex):
            # Waiting here for the memory's event loop could block that loop, or the threads that it needs.
            raise Invalid(
                "cannot make a synchronous call with `cortex.Cortex`",
                "use the async methods, or open the memory with `cortex.open`, which supports both",
            )

    def run[T](self, work: Callable[..., Coroutine[Any, Any, T]], *arguments: Any) -> T:
        self.require_blocking()
        try:
            work(*arguments).send(None)
        except StopIteration as finished:
            return cast("T", finished.value)
        raise AssertionError("a blocking call never suspends")

    async def run_async[T](self, work: Callable[..., Coroutine[Any, Any, T]], *arguments: Any) -> T:
        if isinstance(self._memory, Cortex):
            return await work(*arguments)
        return await asyncio.to_thread(self.run, work, *arguments)

    def run_in_background(self, work: Callable[[], Coroutine[Any, Any, object]]) -> bool:
        """Run work for a background thread, and wait for it. Return False if the memory is closed."""
        try:
            if isinstance(self._memory, Cortex):
                asyncio.run(work())
            else:
                self.run(work)
        except Invalid as error:
            if error.reason != "closed":
                raise
            return False
        return True

    async def call[R: Struct](self, request: Request[R]) -> R:
        """Run a request. Use this only in work that `run` or `run_async` started."""
        try:
            if isinstance(self._memory, Cortex):
                return await self._memory.call(request)
            return self._memory.call(request)
        except Invalid as error:
            if error.reason != "users_only":
                raise
            raise Invalid(
                "the framework adapters cannot use PostgreSQL, which holds only an application's users",
                "give the adapter an SQLite database or a server on one, or use `memory.for_user(id)` instead",
                reason=error.reason,
            ) from None

    async def iter_pages(self, request: ListFacts) -> AsyncIterator[list[Fact]]:
        while True:
            page = await self.call(request)
            yield page.facts
            if page.next is None:
                return
            request = structs.replace(request, cursor=page.next)

    async def list_all(self, request: ListFacts) -> list[Fact]:
        pages = self.iter_pages(structs.replace(request, limit=limits.PAGE_MAX))
        return [fact async for page in pages for fact in page]

    async def list_removable(self, request: ListFacts) -> list[Fact]:
        """List the facts that a delete covers. An erasing delete also covers those that a plain one retracted."""
        facts = await self.list_all(structs.replace(request, every=True))
        if self.erase:
            facts += await self.list_all(structs.replace(request, retracted=True))
        return facts

    async def find_current(self, project: str, key: str, kind: str) -> Fact | None:
        facts = (await self.call(ListFacts(project=project, key=key, limit=1))).facts
        return facts[0] if facts and facts[0].type == kind else None

    async def store_checked(self, facts: Sequence[NewFact]) -> None:
        """Store facts that were checked for secrets, in as few transactions as the limits of a batch allow."""
        for batch in split_batches(
            facts, _measure_fact, items_max=limits.BATCH_FACTS_MAX, bytes_max=limits.BATCH_BYTES_MAX
        ):
            await self.call(StoreFacts(facts=batch, allow_secret=True))

    async def remove(self, facts: Sequence[Fact]) -> None:
        """Retract or erase facts, oldest first, so that an earlier value of a key never becomes current again."""
        ids = [fact.id for fact in sorted(facts, key=lambda fact: fact.valid_from)]
        for start in range(0, len(ids), limits.BATCH_FACTS_MAX):
            batch = ids[start : start + limits.BATCH_FACTS_MAX]
            if len(batch) > 1 and await self._try_bulk_removal(batch):
                continue
            for fact_id in batch:
                forget = ForgetFact(id=fact_id, wait=self._waits)
                with suppress(Conflict, NotFound):  # another process removed it first
                    await self._remove(forget if self.erase else RetractFact(id=fact_id))

    async def _try_bulk_removal(self, ids: list[str]) -> bool:
        forget = ForgetFacts(ids=ids, yes=True, wait=self._waits)
        try:
            await self._remove(forget if self.erase else RetractFacts(ids=ids, yes=True))
        except Forbidden, NotFound:  # the API key lacks the scope `admin`, or one of the facts is gone
            return False
        return True

    async def _remove(self, request: Request[Any]) -> None:
        result = await self.call(request)
        if self._waits and result.state != "scrubbed":
            logger.warning("erased, but traces may remain: %s", result.note)


def make_contention_error(name: str) -> Unavailable:
    return Unavailable(f"cannot change {name}: it was changed concurrently {ATTEMPTS_MAX} times in a row", "try again")


def _measure_fact(fact: NewFact) -> int:
    return len(json.encode([fact.content, fact.meta, fact.tags]))


@contextmanager
def require_extra(extra: str) -> Iterator[None]:
    """Add installation advice to a failed import. It stays an ImportError, so that programs can test for it."""
    try:
        yield
    except ImportError as error:
        message = f"this adapter needs the extra {extra!r} ({error}); {advise_extra(extra)}"
        raise type(error)(message, name=error.name) from error
