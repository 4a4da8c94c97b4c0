"""Signing checkpoints of the votes log with the node's key: every so many leaves or seconds, and on demand."""

from dataclasses import dataclass
from typing import Any

from cortex.db.connect import Tx
from cortex.errors import Corrupt, KeyNotValid
from cortex.ledger.checkpoint import Checkpoint, sign
from cortex.ledger.checkpoint_signing import find_current_note, is_due
from cortex.ledger.node_key import NodeKey
from cortex.votes import batch_signatures
from cortex.votes import log as logs
from cortex.votes.log import Log


@dataclass(frozen=True, slots=True)
class CheckpointState:
    """What this node knows of its checkpoints; `restored`: the file was put back, and the log does not say so yet."""

    size: int
    at: str | None
    restored: bool


def checkpoint_state(tx: Tx) -> CheckpointState:
    """The row of this node; that of a log without checkpoints where there is none yet."""
    row: Any = tx.execute("SELECT sealed_size, sealed_at, restored FROM vote_seal").fetchone()
    return CheckpointState(0, None, restored=False) if row is None else CheckpointState(row[0], row[1], bool(row[2]))


def seal_if_due(tx: Tx, log: Log, key: NodeKey, last: CheckpointState, *, leaves: int, seconds: int) -> None:
    """Sign a checkpoint when `leaves` were appended or `seconds` went by (ledger time) since the `last` one."""
    if is_due(log.ts, log.size, last.at, last.size, leaves=leaves, seconds=seconds):
        seal(tx, log, key)
    else:
        batch_signatures.sign_new(tx, log, key)


def seal(tx: Tx, log: Log, key: NodeKey) -> str:
    """The signed checkpoint of the log as it stands; the last one again if nothing was appended since.

    Raises KeyNotValid where the node's key is not the one that the log names: nobody could check what it signs.
    Raises Corrupt for a log that has lost entries, or has others: the node would contradict itself.
    """
    if (note := find_current_note(logs.open_log(tx), log.size, checkpoint_state(tx).size)) is not None:
        return note
    if key.vkey(log.origin) != log.vkey:
        raise KeyNotValid(
            f"the node key {key.path} is not the one that the votes log names",
            "put the right key file back, or let the admin key name this one: `cortex vote-ledger init`",
        )
    _ensure_row(tx)
    batch_signatures.sign_new(tx, log, key)
    root = log.root
    note = sign(Checkpoint(log.origin, log.size, root), key.signer(log.origin))
    tx.execute("UPDATE vote_seal SET checkpoints = checkpoints + 1, sealed_size = ?, sealed_at = ?", (log.size, log.ts))
    tx.execute(
        "INSERT INTO vote_checkpoints (id, tree_size, tree_root, note, created_at)"
        " VALUES ((SELECT checkpoints FROM vote_seal), ?, ?, ?, ?)",
        (log.size, root, note, log.ts),
    )
    return note


def mark_restored(tx: Tx, *, restored: bool) -> None:
    """Note that the file was put back from a backup, or that the log says so by now."""
    _ensure_row(tx)
    tx.execute("UPDATE vote_seal SET restored = ?", (restored,))


def _ensure_row(tx: Tx) -> None:
    tx.execute("INSERT OR IGNORE INTO vote_seal (id, checkpoints, sealed_size, restored) VALUES (1, 0, 0, 0)")


def shown_checkpoint(tx: Tx, log: Log, key: NodeKey) -> str:
    """The checkpoint up to which outsiders are shown the log.

    One that does not go on from its last checkpoint is shown as it was signed: who checks it finds what is wrong.
    """
    try:
        return seal(tx, log, key)
    except Corrupt:
        if (last := logs.open_log(tx).find_last_checkpoint()) is None:
            raise
        return last[0]
