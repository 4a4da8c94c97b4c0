"""Opening the configured memory, local or remote, to import followed files outside of any request."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

from cortex.client.opening import open_routed_app
from cortex.ingest.imports.memory_access import MemoryAccess
from cortex.settings import Settings


@asynccontextmanager
async def open_access(settings: Settings, folder: Path) -> AsyncIterator[MemoryAccess]:
    if settings.url is None:
        with closing(open_routed_app(settings, face="cli", cwd=folder, create=False)) as app:
            yield MemoryAccess(settings, app.context.call, app.context)
        return
    from cortex.client.client import Client  # slow to import, and a hook may be waiting

    async with Client(settings, folder, face="cli") as client:
        yield MemoryAccess(settings, client.call)
