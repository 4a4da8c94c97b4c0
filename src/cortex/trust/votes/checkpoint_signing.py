"""Checkpoint signing for the vote ledger: after a number of leaves, after an interval, or on demand."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx, query_value
from cortex.errors import Corrupt, Invalid, KeyNotValid
from cortex.ledger import checkpoint as notes
from cortex.ledger.checkpoint import Checkpoint, sign
from cortex.ledger.checkpoint_signing import find_current_note, is_due
from cortex.ledger.node_key import NodeKey
from cortex.trust.votes import log as logs
from cortex.trust.votes.log import Log


@dataclass(frozen=True, slots=True)
class CheckpointState:
    """The node's last checkpoint. `restored` is true from a restore until the log has its `restored` event."""

    size: int
    at: str | None
    restored: bool


def read_checkpoint_state(tx: Tx) -> CheckpointState:
    row: Any = tx.execute("SELECT sealed_size, sealed_at, restored FROM vote_seal").fetchone()
    return CheckpointState(0, None, restored=False) if row is None else CheckpointState(row[0], row[1], bool(row[2]))


def seal_if_due(tx: Tx, log: Log, key: NodeKey, last: CheckpointState, *, leaves: int, seconds: int) -> None:
    """Sign a checkpoint if `last` is at least `leaves` entries or `seconds` of ledger time old."""
    if is_due(log.ts, log.size, last.at, last.size, leaves=leaves, seconds=seconds):
        seal(tx, log, key)
    else:
        _sign_new(tx, log, key)


def seal(tx: Tx, log: Log, key: NodeKey) -> str:
    """Sign a checkpoint of the current log, or return the last one if nothing was appended since.

    Raises KeyNotValid if the log names a different key than the node's, because the signature would not verify. Raises
    Corrupt if signed entries were lost or changed, because a new checkpoint would contradict the old one.
    """
    if (note := find_current_note(logs.open_log(tx), log.size, read_checkpoint_state(tx).size)) is not None:
        return note
    if key.vkey(log.origin) != log.vkey:
        raise KeyNotValid(
            f"the node key {key.path} is not the signing key of the vote ledger",
            "restore the correct key file, or switch to this key with `cortex vote-ledger init` and the admin key",
        )
    _ensure_row(tx)
    _sign_new(tx, log, key)
    root = log.root
    note = sign(Checkpoint(log.origin, log.size, root), key.load_signer(log.origin))
    tx.execute("UPDATE vote_seal SET checkpoints = checkpoints + 1, sealed_size = ?, sealed_at = ?", (log.size, log.ts))
    tx.execute(
        "INSERT INTO vote_checkpoints (id, tree_size, tree_root, note, created_at)"
        " VALUES ((SELECT checkpoints FROM vote_seal), ?, ?, ?, ?)",
        (log.size, root, note, log.ts),
    )
    return note


def mark_restored(tx: Tx, *, restored: bool) -> None:
    """Set or clear the `restored` flag. It is set after a restore, until the log records that restore."""
    _ensure_row(tx)
    tx.execute("UPDATE vote_seal SET restored = ?", (restored,))


def _ensure_row(tx: Tx) -> None:
    tx.execute("INSERT OR IGNORE INTO vote_seal (id, checkpoints, sealed_size, restored) VALUES (1, 0, 0, 0)")


def seal_for_export(tx: Tx, log: Log, key: NodeKey) -> str:
    """Return the checkpoint up to which the log is exported.

    If the log no longer extends its last checkpoint, return that checkpoint. The verifier then shows the damage.
    """
    try:
        return seal(tx, log, key)
    except Corrupt:
        if (last := logs.open_log(tx).find_last_checkpoint()) is None:
            raise
        return last[0]


def _sign_new(tx: Tx, log: Log, key: NodeKey) -> None:
    """Sign the unsigned batches. Skip those before the last restore, when the log may have had another key."""
    if log.votes < limits.VOTE_BATCH_LEAVES:
        return
    if not query_value(tx, "SELECT signature IS NULL FROM vote_merkle_roots ORDER BY id DESC LIMIT 1"):
        return
    rows: list[Any] = tx.execute(
        "SELECT id, vote_start_id, vote_end_id, root_hash FROM vote_merkle_roots WHERE signature IS NULL AND"
        " vote_end_id > (SELECT coalesce(max(id), 0) FROM vote_ledger WHERE kind <> 'vote' AND kind = 'restored')"
    ).fetchall()
    if rows and key.vkey(log.origin) == log.vkey:
        signer = key.load_signer(log.origin)
        signed = [(notes.sign_text(_format_body(log.origin, *batch), signer), number) for number, *batch in rows]
        tx.executemany("UPDATE vote_merkle_roots SET signature = ? WHERE id = ?", signed)


def find_forged(tx: Tx, origin: str, after: int, vkey_at: Callable[[int], str | None]) -> Iterator[int]:
    rows: Any = tx.execute(
        "SELECT id, signature, vote_start_id, vote_end_id, root_hash FROM vote_merkle_roots"
        " WHERE signature IS NOT NULL AND vote_end_id > ?",
        (after,),
    )
    for number, note, first, last, root in rows:
        try:
            signed = notes.verify_text(note, [vkey_at(last) or ""])
        except Corrupt, Invalid:
            signed = None
        if signed != _format_body(origin, first, last, root):
            yield number


def _format_body(origin: str, first: int, last: int, root: bytes) -> str:
    return f"cortex-vote-batch/v1\n{origin}\n{first}\n{last}\n{notes.encode_base64(root)}\n"
