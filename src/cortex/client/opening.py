"""Opens a memory by its place. A local database sends the requests for connected projects to their servers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from cortex.app import App, open_app
from cortex.base.request_base import Request
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.client.client import Client


async def route_connected(ctx: Context, operation: Operation, request: Request[Struct]) -> Struct:
    from cortex.client.connected.routing import route_request  # most machines have no connection

    return await route_request(ctx, operation, request)


open_routed_app = partial(open_app, route_connected=route_connected)


@asynccontextmanager
async def open_memory(
    settings: Settings, folder: Path, *, create: bool = True, shell_agent: str | None = None
) -> AsyncIterator[App | Client]:
    """Open the local database or a server's client, for a command in `folder`."""
    if settings.place.server is None:
        with closing(open_routed_app(settings, face="cli", cwd=folder, create=create)) as app:
            yield app
        return
    from cortex.client.client import Client  # slow to import, and a hook may be waiting

    async with Client(settings, folder, face="cli", shell_agent=shell_agent) as client:
        yield client
