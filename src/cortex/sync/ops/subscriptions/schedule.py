"""The background refreshes of a long-running process. Several processes may try, and one does the work."""

import asyncio
import json
import logging
from functools import partial
from pathlib import Path

from cortex.base import times
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.sync.ops.subscriptions import records, refresh
from cortex.sync.ops.subscriptions.records import SubscriptionRecord
from cortex.sync.subscriptions import copies

logger = logging.getLogger("cortex.subscriptions")


async def refresh_due(ctx: Context, *, seconds: float) -> None:
    """Refresh the subscriptions that were last tried more than `seconds` ago, all at the same time."""
    await asyncio.gather(*(_refresh_if_due(ctx, path, seconds) for path in records.list_paths(ctx.settings)))
    for name in await ctx.database.read(copies.list_copies):
        if not records.locate_record(ctx.settings, name).exists():
            since = await ctx.database.read(partial(copies.find_last_change, project=name))
            await refresh.set_outdated(ctx, name, since)


async def _refresh_if_due(ctx: Context, path: Path, seconds: float) -> None:
    try:
        record = records.read_record(path)
        if record is None or not _is_due(record, ctx.now(), seconds):
            return
        async with records.take_turn(ctx.settings, record.name, wait_seconds=0):
            latest = records.read_record(path)
            if latest is None or not _is_due(latest, ctx.now(), seconds):
                return
            run = refresh.Refresh(ctx, latest)
            await run.run()
        if run.record.error not in (None, latest.error):
            logger.warning(json.dumps({"event": "subscription", "name": record.name, "why": run.record.error}))
    except records.TurnTaken:
        return
    except CortexError as error:
        logger.warning(json.dumps({"event": "subscription", "why": error.message}))


def _is_due(record: SubscriptionRecord, now: str, seconds: float) -> bool:
    """Check the time of the last attempt. One in the future comes from a clock that was ahead."""
    return record.attempted_at is None or not times.add_seconds(now, seconds=-seconds) < record.attempted_at <= now
