"""A device's own log. It gets a new origin after a copy or restore, and each range of entries is signed when sent."""

import json

from msgspec import structs

from cortex.base.system import private_files
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ledger import chain, checkpoint, checkpoint_signing
from cortex.memory.state_records import ABANDONED_ORIGIN, ABANDONED_SIZE, LOG_OWNER
from cortex.ops.context import Context
from cortex.sync.exchange.messages import SyncMessage
from cortex.sync.ops.hub import hub_file

# This is stored outside the database, so that restoring an older database does not roll it back.
_POSITION_FILE = "position.json"


async def ensure_own_origin(ctx: Context) -> None:
    """Start a new origin, unless this database file wrote the active log and still has all its entries.

    Otherwise two databases would append different entries to one log. Call this before the first write.
    """
    identity = hub_file.identify_database(ctx.settings)
    sent = _read_position(ctx)

    def is_origin_ours(tx: Tx) -> bool:
        if LOG_OWNER.read(tx) != identity:
            return False
        sizes = {log.origin: log.size for log in chain.list_logs(tx)}
        abandoned = (ABANDONED_ORIGIN.read(tx), ABANDONED_SIZE.read(tx))
        return sent is None or sizes.get(sent[0], 0) >= sent[1] or abandoned == sent

    def begin_new_origin(tx: Tx) -> None:
        if LOG_OWNER.read(tx) == hub_file.identify_by_host_name(ctx.settings):
            LOG_OWNER.write(tx, identity)
        if not is_origin_ours(tx):
            checkpoint_signing.begin_origin(
                tx, chain.find_active_log(tx), ctx.node_key, at=ctx.now(), actor=ctx.caller.actor
            )
            LOG_OWNER.write(tx, identity)
            origin, size = sent or (None, None)
            ABANDONED_ORIGIN.write(tx, origin)
            ABANDONED_SIZE.write(tx, size)

    if not await ctx.database.read(is_origin_ours):
        await ctx.database.write(begin_new_origin)


def _read_position(ctx: Context) -> tuple[str, int] | None:
    try:
        origin, size = json.loads(private_files.read(ctx.settings.hub_folder / _POSITION_FILE, ""))
        return str(origin), int(size)
    except CortexError, ValueError, TypeError:
        return None  # Nothing was sent yet. If this check misses a fork, the hub detects it.


async def prepare_message(ctx: Context, message: SyncMessage) -> SyncMessage:
    """Sign a checkpoint at the end of each of this device's ranges, and record how far the log has been sent.

    With that signature, the hub accepts the range regardless of which API key delivers it.
    """

    def sign(tx: Tx) -> SyncMessage:
        logs = {log.origin: log for log in chain.list_logs(tx)}
        ranges = []
        for part in message.logs:
            log = logs[part.origin]
            end = part.start + len(part.leaves)
            note = part.note
            if ctx.node_key.vkey(log.origin) == log.vkey and (
                note is None or checkpoint_signing.parse_note_size(note) != end
            ):
                root = chain.open_log(tx, log.id).compute_root(end)
                note = checkpoint.sign(
                    checkpoint.Checkpoint(log.origin, end, root), ctx.node_key.load_signer(log.origin)
                )
            if log.active:
                private_files.replace(ctx.settings.hub_folder / _POSITION_FILE, json.dumps([log.origin, end]))
            ranges.append(structs.replace(part, note=note))
        return structs.replace(message, logs=ranges)

    return await ctx.database.read(sign)
