"""Calls from an open local database to the server of a connection."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from msgspec import Struct

from cortex.base.request_base import Request
from cortex.base.system.invocation import require_own_process
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.settings.connections import Connection

if TYPE_CHECKING:
    from cortex.client.client import Client


class ConnectedCaller:
    """The caller of a local database, as the client of one server."""

    def __init__(self, ctx: Context, client: Client, private: Context | None) -> None:
        self.client = client
        self.private = private
        self._ctx = ctx

    async def call[R: Struct](self, request: Request[R], /) -> R:
        """Run a request on the server and the private database."""
        return await self.client.call(request, progress=self._ctx.progress, emit=self._ctx.emit, private=self.private)


@asynccontextmanager
async def open_caller(ctx: Context, connection: Connection, project: str) -> AsyncIterator[ConnectedCaller]:
    """Open a client for one request about `project`. It is not reused, because callers have different event loops."""
    require_own_process()  # the resident process does not have the caller's proxies and certificates
    from cortex.client.connected.connected_client import ConnectedClient  # a personal project does not need it

    caller = ctx.caller
    if not connection.binds(caller.project):
        # The headers name the caller's project and subfolder, which this server must not learn.
        caller = replace(caller, project=project, folder=None, subfolder=None)
    ctx = replace(ctx, caller=caller)
    async with ConnectedClient(ctx, connection) as client:
        yield ConnectedCaller(ctx, client, await find_private(ctx))


async def find_private(ctx: Context) -> Context | None:
    """Open the private database if it is intact. The pipeline reports one that is lost or damaged."""
    with suppress(CortexError):
        if ctx.private.exists():
            return await ctx.private.open(ctx)
    return None
