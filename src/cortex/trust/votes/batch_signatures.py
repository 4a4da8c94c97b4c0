"""The log's signatures of each complete batch of votes, stored in `vote_merkle_roots.signature`."""

from collections.abc import Callable, Iterator
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx, query_value
from cortex.errors import Corrupt, Invalid
from cortex.ledger import checkpoint as notes
from cortex.ledger.node_key import NodeKey
from cortex.trust.votes.log import Log


def sign_new(tx: Tx, log: Log, key: NodeKey) -> None:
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
