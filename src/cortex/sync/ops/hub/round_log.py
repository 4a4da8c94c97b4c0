"""The table `sync_log`, which records the latest sync rounds."""

import json
import logging

from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.sync.sync_handle import RoundResult

ROWS_MAX = 1_000
ERROR_CHARS_MAX = 600

logger = logging.getLogger("cortex.sync")


async def record_round(ctx: Context, node: str, result: RoundResult, error: str | None = None) -> None:
    """Record a round and delete the oldest records. If that fails, the round still succeeds."""
    row = (node, ctx.now(), result.received, result.sent, result.ms, error and error[:ERROR_CHARS_MAX])

    def write(tx: Tx) -> None:
        tx.execute("INSERT INTO sync_log (node, at, received, sent, ms, error) VALUES (?, ?, ?, ?, ?, ?)", row)
        tx.execute("DELETE FROM sync_log WHERE id <= ?", (tx.last_insert_rowid() - ROWS_MAX,))

    try:
        await ctx.database.write(write)
    except CortexError as failure:
        logger.warning(json.dumps({"event": "sync_not_recorded", "why": failure.message}))
