"""Checkpoint signing for this node's log: after a number of leaves, after an interval, or on demand."""

from contextlib import suppress
from datetime import timedelta

from cortex.base import times
from cortex.db.connect import Tx
from cortex.errors import Corrupt
from cortex.ledger import chain
from cortex.ledger.checkpoint import Checkpoint, parse, sign
from cortex.ledger.node_key import NodeKey
from cortex.ledger.stored_log import LogLayout, StoredLog


def ensure_log(tx: Tx, key: NodeKey, *, at: str, actor: str) -> chain.LogState:
    """Return the active log. Start a new log if none exists, or if this machine lacks the active log's signing key."""
    state = chain.find_active_log(tx)
    if state is not None and key.vkey(state.origin) == state.vkey:
        return state
    return begin_origin(tx, state, key, at=at, actor=actor)


def begin_origin(tx: Tx, before: chain.LogState | None, key: NodeKey, *, at: str, actor: str) -> chain.LogState:
    """Start a new origin for the same node. Its first entry records the origin, size and root of `before`.

    If `key` is the old log's signing key, first sign a final checkpoint of that log. It cannot get one later.
    """
    if before is not None and key.vkey(before.origin) == before.vkey:
        seal(tx, before, key)
    origin = chain.generate_origin(None if before is None else chain.parse_node_name(before.origin))
    return chain.start_log(tx, origin, key.vkey(origin), at=at, actor=actor)


def seal_if_due(tx: Tx, state: chain.LogState, key: NodeKey, *, leaves: int, seconds: int) -> None:
    """Sign a checkpoint if the last one is at least `leaves` entries or `seconds` of ledger time old."""
    if is_due(state.ts, state.size, state.sealed_at, state.sealed_size, leaves=leaves, seconds=seconds):
        seal(tx, state, key)


def is_due(ts: str, size: int, sealed_at: str | None, sealed_size: int, *, leaves: int, seconds: int) -> bool:
    """Check whether a log needs a new checkpoint. It has `size` entries, and `ts` is the time of the last one.

    Raises Corrupt if `sealed_at` is not a valid time.
    """
    if sealed_at is not None and not times.is_stored(sealed_at):
        raise Corrupt(f"the last checkpoint has an invalid time: {sealed_at[:40]!r}", chain.EDITED)
    if size == sealed_size:
        return False
    if sealed_at is None or size - sealed_size >= leaves:
        return True
    return times.parse(ts) - times.parse(sealed_at) >= timedelta(seconds=seconds)


def seal(tx: Tx, state: chain.LogState, key: NodeKey) -> str:
    """Sign a checkpoint of the current log, or return the last one if nothing was appended since.

    Raises Corrupt if signed entries were lost or changed, because a new checkpoint would contradict the old one.
    """
    if (note := find_current_note(chain.open_log(tx, state.id), state.size, state.sealed_size)) is not None:
        return note
    head = Checkpoint(state.origin, state.size, state.root)
    note = sign(head, key.load_signer(state.origin))
    store_checkpoint(tx, state, head, note, state.ts)
    return note


def store_checkpoint(tx: Tx, state: chain.LogState, head: Checkpoint, note: str, at: str) -> None:
    tx.execute(
        "INSERT INTO ledger_checkpoint (log, seq, tree_size, tree_root, note, created_at) VALUES (?, ?, ?, ?, ?, ?)",
        (state.id, state.checkpoints + 1, head.size, head.root, note, at),
    )
    tx.execute(
        "UPDATE ledger_log SET checkpoints = checkpoints + 1, sealed_size = ?, sealed_at = ? WHERE id = ?",
        (head.size, at, state.id),
    )


def check_not_truncated(layout: LogLayout, size: int, sealed_size: int) -> None:
    """Raise Corrupt if the log is shorter than its last checkpoint. Appending to it would create a fork."""
    if size < sealed_size:
        raise layout.build_corruption_error(
            f"the {layout.title} has only {size} entries, but its last checkpoint covers {sealed_size}"
        )


def find_current_note(log: StoredLog, size: int, sealed_size: int) -> str | None:
    """Return the last checkpoint if it covers all `size` entries, or None if a new one must be signed.

    Raises Corrupt if the log does not extend its last checkpoint: a new signature would contradict the old one.
    """
    check_not_truncated(log.layout, size, sealed_size)
    if (last := log.find_last_checkpoint()) is None:
        return None
    note, signed_size, signed_root = last
    with suppress(Corrupt):
        if log.compute_root(signed_size) == signed_root:
            return note if signed_size == size else None
    raise log.layout.build_corruption_error(
        f"the first {signed_size} entries of the {log.layout.title} do not match the signed root"
    )


def parse_note_size(note: str) -> int:
    return parse(note)[0].size
