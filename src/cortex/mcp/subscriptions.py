"""Notifications to clients when any process changes a subscribed resource.

Every commit changes the database's version, which takes microseconds to read. Resources are reread, with the
subscriber's permissions, only after that version changes.
"""

import asyncio
import time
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
from cortex.mcp.calling import Calling, to_protocol_error
from cortex.mcp.session import ClientSession

# The maximum number of subscriptions per client, and the polling interval.
MCP_WATCHED_MAX = 100
MCP_WATCH_MS = 200
# A connected server does not report changes, so subscribed resources are also reread this often.
MCP_WATCH_SERVER_SECONDS = 10


# Called with the URI of a changed resource.
Notify = Callable[[str], Awaitable[None]]


class Subscriptions:
    """One client's subscriptions."""

    def __init__(self, session: ClientSession) -> None:
        self._session = session
        self._subscribed: dict[str, tuple[Calling, Notify, bytes | None]] = {}
        self._poller: asyncio.Task[None] | None = None

    async def add(self, calling: Calling, uri: str, notify: Notify) -> None:
        """Subscribe to a resource. Raises Invalid for a bad URI, and Unavailable if there are too many."""
        if uri not in self._subscribed and len(self._subscribed) >= MCP_WATCHED_MAX:
            raise Unavailable(f"too many subscriptions (the limit is {MCP_WATCHED_MAX})", "unsubscribe from some")
        app = await self._session.app()

        def read_version() -> int | None:
            shared = app.context.database.version()
            if shared is not None and self._session.settings.has_connections:
                shared += int(time.monotonic() / MCP_WATCH_SERVER_SECONDS)
            return None if shared is None else shared + (app.context.private.version() or 0)

        version = read_version()
        self._subscribed[uri] = calling, notify, await resources.read_fingerprint(self._session, calling, uri)
        if self._poller is None or self._poller.done():
            self._poller = asyncio.create_task(self._poll(read_version, version))

    def remove(self, uri: str) -> None:
        self._subscribed.pop(uri, None)

    def close(self) -> None:
        self._subscribed.clear()
        if self._poller is not None:
            self._poller.cancel()

    async def _poll(self, current: Callable[[], int | None], seen: int | None) -> None:
        while self._subscribed:
            await asyncio.sleep(MCP_WATCH_MS / 1000)
            version = current()
            if version is None or version == seen:
                continue
            seen = version
            for uri in list(self._subscribed):
                with suppress(CortexError):  # an unreadable resource is checked again after the next change
                    await self._compare(uri)

    async def _compare(self, uri: str) -> None:
        calling, notify, before = self._subscribed[uri]
        now = await resources.read_fingerprint(self._session, calling, uri)
        if uri in self._subscribed and now != before:
            self._subscribed[uri] = calling, notify, now
            await notify(uri)


async def subscribe(session: ClientSession, calling: Calling, params: SubscribeRequestParams) -> EmptyResult:
    if session.resolver.is_stateless:
        hint = "connect over WebSocket, or use protocol version 2026-07-28"
        raise to_protocol_error(Invalid("a server with several workers cannot notify this session", hint))
    assert calling.sdk_context is not None, "only tool calls bypass the SDK"
    notify = calling.sdk_context.session.send_resource_updated
    try:
        await _get_subscriptions(session).add(calling, str(params.uri), notify)
    except CortexError as error:
        raise resources.make_resource_error(calling, str(params.uri), error) from None
    return EmptyResult()


async def unsubscribe(session: ClientSession, _calling: Calling, params: UnsubscribeRequestParams) -> EmptyResult:
    _get_subscriptions(session).remove(str(params.uri))
    return EmptyResult()


async def listen(
    session: ClientSession, calling: Calling, params: SubscriptionsListenRequestParams
) -> SubscriptionsListenResult:
    assert calling.sdk_context is not None, "only tool calls bypass the SDK"
    # Each client gets its own bus. A shared bus would notify it of changes that it is not allowed to see.
    bus = InMemorySubscriptionBus()
    subscriptions = Subscriptions(session)

    async def notify(uri: str) -> None:
        await bus.publish(ResourceUpdated(uri))

    try:
        for uri in params.notifications.resource_subscriptions or ():
            with suppress(Invalid):  # treat an invalid URI as a resource that never changes
                await subscriptions.add(calling, str(uri), notify)
        return await ListenHandler(bus)(calling.sdk_context, params)
    except CortexError as error:
        raise to_protocol_error(error) from None
    finally:
        subscriptions.close()


def _get_subscriptions(session: ClientSession) -> Subscriptions:
    subscriptions = session.resources.get(Subscriptions)
    if subscriptions is None:
        subscriptions = session.resources[Subscriptions] = Subscriptions(session)
    assert isinstance(subscriptions, Subscriptions), "entries are stored by their type"
    return subscriptions
