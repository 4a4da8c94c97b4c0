"""Garbage collection of blobs that no tree uses. Deleting a blob too early only causes it to be parsed again."""

from collections.abc import Container

from cortex.code.index.blob_rows import delete_blobs
from cortex.code.index.commit_rows import collect_commits
from cortex.code.index.index_file import IndexFile
from cortex.code.storage import transaction
from cortex.db.connect import query_integer

COLLECT_EVERY_SECONDS = 3_600
# Unused blobs stay for a while, because switching back to a branch needs them again.
UNUSED_SECONDS_MAX = 3 * 24 * 3_600
UNUSED_BLOBS_MAX = 2_000


def is_collection_due(index: IndexFile, now: int) -> bool:
    return abs(now - query_integer(index.db, "SELECT collected_at FROM state")) >= COLLECT_EVERY_SECONDS


def collect_blobs(index: IndexFile, used: Container[str], now: int) -> int:
    """Delete blobs that have been unused for too long, and the oldest ones over the limit. Return their count."""
    with transaction(index.db) as tx:
        marks = [
            (None if oid in used else now, blob)
            for blob, oid, since in tx.execute("SELECT id, lower(hex(oid)), unused_since FROM blob")
            if (oid in used) != (since is None)
        ]
        tx.executemany("UPDATE blob SET unused_since = ? WHERE id = ?", marks)
        unused = tx.execute("SELECT id, unused_since FROM blob WHERE unused_since ORDER BY unused_since DESC, id DESC")
        expired = [
            blob
            for position, (blob, since) in enumerate(unused)
            if position >= UNUSED_BLOBS_MAX or now - since > UNUSED_SECONDS_MAX
        ]
        delete_blobs(tx, expired)
        collect_commits(tx)
        tx.execute("UPDATE state SET collected_at = ?", (now,))
    index.db.execute("PRAGMA incremental_vacuum").fetchall()
    index.shrink_log()
    return len(expired)
