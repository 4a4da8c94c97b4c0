"""The export bundle of the vote ledger. `ledger/export.py` writes it."""

from cortex.base.progress import Progress
from cortex.db.connect import Tx, query_value
from cortex.ledger import merkle
from cortex.ledger.export import Bundle
from cortex.trust.votes import log as logs
from cortex.trust.votes.log import Log
from cortex.trust.votes.receipts import comparison

# The CSV columns after `idx`. Findings and proofs use `idx` too. `id` is `idx` + 1.
_COLUMNS = (
    "id, kind, fact_id, agent_id, vote, vote_weight, weight_e6, event_id, key, author, fact_digest, reason_digest, at,"
    " event, timestamp, signature, prev_hash, hash"
)


def build_bundle(tx: Tx, log: Log, progress: Progress) -> Bundle:
    stored = logs.open_log(tx)
    notes = stored.list_notes()
    if query_value(tx, "SELECT cluster FROM member") is not None:
        # Cluster members sign at different times, so export only the last checkpoint and any cosigned ones.
        notes = [note for note in notes[:-1] if note.count("\n— ") > 1] + notes[-1:]
    return Bundle(stored, notes, logs.LEAF_COLUMNS, lambda row: logs.encode_row(row, log.origin), _COLUMNS, progress)


def build_trust_lines(tx: Tx, log: Log) -> list[str]:
    """Return the lines for a verifier's trust file: all signing keys that the log has had, and its genesis hash."""
    genesis = merkle.hash_leaf(logs.read_leaf_bytes(tx, log.origin, 0))
    return [*(f"log {vkey}" for vkey in comparison.list_signing_vkeys(tx, log)), f"genesis {genesis.hex()}"]
