"""A device's own log: a new origin when the file was copied or put back, and a signature for each range sent."""

import json

from msgspec import structs

from cortex.base.system import private_files
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ledger import chain, checkpoint, checkpoint_signing
from cortex.ledger.exchange.messages import SyncMessage
from cortex.ops.context import Context
from cortex.ops.node_state import hub_state
from cortex.ops.sync import hub_file

# Beside the database, so that putting an older database back does not take it along.
_POSITION_FILE = "position.json"


async def ensure_own_origin(ctx: Context) -> None:
    """Begin a new origin unless this is the very file that has written the active one, and it has lost nothing.

    Otherwise two files would append different entries to one log. This has to happen before the first write.
    """
    identity, sent = hub_file.identify_database(ctx.settings), _read_position(ctx)

    def is_own(tx: Tx) -> bool:
        if hub_state.read_value(tx, "file") != identity:
            return False
        sizes = {log.origin: log.size for log in chain.logs(tx)}
        return sent is None or sizes.get(sent[0], 0) >= sent[1] or hub_state.read_value(tx, "lost") == str(sent)

    def begin(tx: Tx) -> None:
        if not is_own(tx):
            checkpoint_signing.begin_origin(
                tx, chain.active_log(tx), ctx.node_key, at=ctx.now(), actor=ctx.caller.actor
            )
            hub_state.write_value(tx, "file", identity)
            hub_state.write_value(tx, "lost", str(sent))

    if not await ctx.database.read(is_own):
        await ctx.database.write(begin)


def _read_position(ctx: Context) -> tuple[str, int] | None:
    try:
        origin, size = json.loads(private_files.read(ctx.settings.hub_folder / _POSITION_FILE, ""))
        return str(origin), int(size)
    except (CortexError, ValueError, TypeError):
        return None  # nothing was sent yet; a fork that this misses is found by the hub


async def prepare_message(ctx: Context, message: SyncMessage) -> SyncMessage:
    """Sign each range of this device to its end, which lets any key bring it, and note how far the log has left."""

    def sign(tx: Tx) -> SyncMessage:
        logs, ranges = {log.origin: log for log in chain.logs(tx)}, []
        for part in message.logs:
            log, end, note = logs[part.origin], part.start + len(part.leaves), part.note
            if ctx.node_key.vkey(log.origin) == log.vkey and (note is None or checkpoint_signing.size_of(note) != end):
                root = chain.open_log(tx, log.id).compute_root(end)
                note = checkpoint.sign(checkpoint.Checkpoint(log.origin, end, root), ctx.node_key.signer(log.origin))
            if log.active:
                private_files.replace(ctx.settings.hub_folder / _POSITION_FILE, json.dumps([log.origin, end]))
            ranges.append(structs.replace(part, note=note))
        return structs.replace(message, logs=ranges)

    return await ctx.database.read(sign)
