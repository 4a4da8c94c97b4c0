"""Clients are told when a resource changed that they subscribed to, whichever process changed it.

Every commit gives the file another version, which takes microseconds to read; only then are resources looked at, with
the eyes of whoever subscribed.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from mcp.server.subscriptions import InMemorySubscriptionBus, ListenHandler, ResourceUpdated
from mcp.types import (
    EmptyResult,
    SubscribeRequestParams,
    SubscriptionsListenRequestParams,
    SubscriptionsListenResult,
    UnsubscribeRequestParams,
)

from cortex.errors import CortexError, Invalid, Unavailable
from cortex.mcp import resources
from cortex.mcp.project import Calling
from cortex.mcp.session import ClientSession, protocol_error

# Resources that one client may be told changes of, and how often they are looked at.
MCP_WATCHED_MAX = 100
MCP_WATCH_MS = 200

logger = logging.getLogger(__name__)

# Who is told that a resource changed.
Tell = Callable[[str], Awaitable[None]]


class Subscriptions:
    """What one client wants to be told of. `close` ends it."""

    def __init__(self, session: ClientSession) -> None:
        self._session = session
        self._wanted: dict[str, tuple[Calling, Tell, bytes | None]] = {}
        self._looking: asyncio.Task[None] | None = None

    async def add(self, calling: Calling, uri: str, tell: Tell) -> None:
        """Tell of changes from now on. Raises Invalid for what is no resource, Unavailable for too many."""
        if uri not in self._wanted and len(self._wanted) >= MCP_WATCHED_MAX:
            raise Unavailable(f"{MCP_WATCHED_MAX} resources are subscribed to", "unsubscribe from some")
        app = await self._session.app()

        def read_version() -> int | None:
            shared = app.context.database.version()
            return None if shared is None else shared + (app.context.private.version() or 0)

        version = read_version()
        self._wanted[uri] = calling, tell, await resources.state(self._session, calling, uri)
        if self._looking is None or self._looking.done():
            self._looking = asyncio.create_task(self._look(read_version, version))

    def remove(self, uri: str) -> None:
        """Tell no more of this one."""
        self._wanted.pop(uri, None)

    def close(self) -> None:
        """Tell of nothing any more."""
        self._wanted.clear()
        if self._looking is not None:
            self._looking.cancel()

    async def _look(self, current: Callable[[], int | None], seen: int | None) -> None:
        while self._wanted:
            await asyncio.sleep(MCP_WATCH_MS / 1000)
            version = current()
            if version is None or version == seen:
                continue
            seen = version
            for uri in list(self._wanted):
                with suppress(CortexError):  # what cannot be read now is looked at after the next change
                    await self._compare(uri)

    async def _compare(self, uri: str) -> None:
        calling, tell, before = self._wanted[uri]
        now = await resources.state(self._session, calling, uri)
        if uri in self._wanted and now != before:
            self._wanted[uri] = calling, tell, now
            await tell(uri)


async def subscribe(session: ClientSession, calling: Calling, params: SubscribeRequestParams) -> EmptyResult:
    """Tell this client of changes, by notifications of their own."""
    try:
        await _of(session).add(calling, str(params.uri), calling.session.send_resource_updated)
    except CortexError as error:
        raise resources.resource_error(calling, str(params.uri), error) from None
    return EmptyResult()


async def unsubscribe(session: ClientSession, _calling: Calling, params: UnsubscribeRequestParams) -> EmptyResult:
    """Tell this client no more."""
    _of(session).remove(str(params.uri))
    return EmptyResult()


async def listen(
    session: ClientSession, calling: Calling, params: SubscriptionsListenRequestParams
) -> SubscriptionsListenResult:
    """Tell of changes on the stream that is the answer to this request, until the client ends it."""
    # A bus of its own: on a shared one a client would hear of changes to what it may not see.
    bus, subscriptions = InMemorySubscriptionBus(), Subscriptions(session)

    async def tell(uri: str) -> None:
        await bus.publish(ResourceUpdated(uri))

    try:
        for uri in params.notifications.resource_subscriptions or ():
            with suppress(Invalid):  # as one to a resource that never changes
                await subscriptions.add(calling, str(uri), tell)
        return await ListenHandler(bus)(calling, params)
    except CortexError as error:
        raise protocol_error(error) from None
    finally:
        subscriptions.close()


def _of(session: ClientSession) -> Subscriptions:
    """The subscriptions of a client, which end with its session."""
    found = session.beside.get(Subscriptions)
    if found is None:
        found = session.beside[Subscriptions] = Subscriptions(session)
    assert isinstance(found, Subscriptions), "it is kept by its type"
    return found
