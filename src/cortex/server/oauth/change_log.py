"""Logging of removals and revocations. They pass through the database, because any process can make them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from cortex.db.connect import query_value
from cortex.db.database import Database
from cortex.errors import CortexError
from cortex.trust.access import grants

_POLL_SECONDS = 1


@asynccontextmanager
async def log_access_changes(database: Database) -> AsyncIterator[None]:
    """Log changes during the block, and a last time at its end."""
    stopping = asyncio.Event()

    async def poll() -> None:
        while not stopping.is_set():
            await _log_pending(database)
            with suppress(TimeoutError):
                await asyncio.wait_for(stopping.wait(), _POLL_SECONDS)
        await _log_pending(database)

    polling = asyncio.create_task(poll())
    try:
        yield
    finally:
        stopping.set()
        await polling


async def _log_pending(database: Database) -> None:
    with suppress(CortexError):  # the changes stay in the database for the next attempt
        if await database.read(lambda tx: query_value(tx, "SELECT 1 FROM access_change LIMIT 1")):
            for event, fields in await database.write(grants.take_changes):
                grants.logger.info(event, extra=fields)
