"""Changes to a database's vote ledger and API keys when it founds, joins or leaves a cluster."""

import asyncio
from functools import partial

from cortex.db.connect import Tx, query_integer
from cortex.db.database import Database
from cortex.ops import journal
from cortex.ops.context import Context
from cortex.ops.journal import ClusterOrder, Proposal
from cortex.sync.consensus.position import OrderPosition, write_position
from cortex.trust.access import api_key_records
from cortex.trust.access.api_key_records import ApiKeyRecord, KeysChanged
from cortex.trust.ops.agents import registration_notes
from cortex.trust.votes import checkpoint_signing
from cortex.trust.votes import log as logs

# This many API keys fit in a batch, even with the longest project lists.
SHARED_KEYS_MAX = 10


async def prepare(ctx: Context) -> list[str]:
    """Make a standalone database the start of a new cluster's history, and return notes for the user."""

    def mark_founder(tx: Tx) -> str:
        log = logs.require_log(tx)
        journal.check_log_is_ours(log, checkpoint_signing.read_checkpoint_state(tx), ctx.node_key)
        write_position(tx, OrderPosition())
        tx.execute("UPDATE consensus_state SET founder = 1, unshared_keys = 0")
        return log.origin

    async with registration_notes.ensure_votes_log(ctx) as notes:
        origin = await ctx.database.write(mark_founder)
    await asyncio.to_thread(ctx.node_key.secret_file.load_or_create)
    await asyncio.to_thread(lambda: ctx.node_key.set_votes_seed(ctx.node_key.read_seed(origin)))
    return notes


def take_over_as_founder(tx: Tx) -> None:
    """Allow this database to start the history in etcd. The founder that it replaces may never have done so."""
    tx.execute("UPDATE consensus_state SET founder = 1 WHERE epoch IS NULL")


async def detach(ctx: Context) -> None:
    """Reset the position of a database that left its cluster. Keep the shared keys, which its vote ledger needs."""

    def reset(tx: Tx) -> None:
        write_position(tx, OrderPosition())
        tx.execute("DELETE FROM consensus_relay")

    await ctx.database.write(reset)


async def share_api_keys(database: Database, order: ClusterOrder) -> None:
    """Send the cluster any API keys that this node created or revoked before it first connected to etcd."""
    if not await database.read(lambda tx: query_integer(tx, "SELECT unshared_keys FROM consensus_state")):
        return
    keys = await database.read(api_key_records.read_records)
    for start in range(0, len(keys), SHARED_KEYS_MAX):
        await order.commit_events(partial(_propose_keys, keys[start : start + SHARED_KEYS_MAX]))
    await database.write(lambda tx: tx.execute("UPDATE consensus_state SET unshared_keys = 0").fetchall())


def _propose_keys(keys: tuple[ApiKeyRecord, ...], tx: Tx) -> Proposal[None]:
    return Proposal(KeysChanged(keys), lambda tx, applied: None)
