"""Applies to the private database what follows from the entries that a sync received."""

import logging

from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.ops.erasure import received
from cortex.memory.ops.private import undone_shares
from cortex.memory.state_records import UNCHECKED_QUOTES
from cortex.ops.context import Context

_log = logging.getLogger(__name__)


def record_erasure(tx: Tx, ctx: Context) -> None:
    """Record that a private episode may quote a fact that has just been erased."""
    if ctx.private.exists() or ctx.private.find_loss():
        UNCHECKED_QUOTES.write(tx, ctx.now())


async def complete_changes(ctx: Context) -> None:
    """Update the private database, or raise. The changes stay pending until they succeed."""
    try:
        await _remove_quotes(ctx)
        await undone_shares.complete_shares(ctx)
    except CortexError as error:
        error.message = f"synced, but the private database may still hold forgotten or shared text: {error.message}"
        raise


async def attempt_changes(ctx: Context) -> None:
    """Update the private database during an exchange, which a lost or damaged one must not stop."""
    try:
        await complete_changes(ctx)
    except CortexError as error:
        _log.warning("%s", error.message)


async def _remove_quotes(ctx: Context) -> None:
    recorded_at = await ctx.database.read(UNCHECKED_QUOTES.read)
    if recorded_at is None:
        return

    def clear(tx: Tx) -> None:
        if UNCHECKED_QUOTES.read(tx) == recorded_at:  # or another erasure has arrived
            UNCHECKED_QUOTES.clear(tx)

    await received.settle_synced(ctx)
    await ctx.database.write(clear)
