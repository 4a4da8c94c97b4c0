"""Keeping the versions of a workspace within `code.versions_mb`."""

from cortex.base import times
from cortex.code import work_file
from cortex.code.storage import transaction
from cortex.code.versions import listings
from cortex.db.connect import Tx, query_integer

# Prune down to this fraction of the budget, so that pruning is rare.
_TARGET_SHARE = 0.8
# Version rows may take this fraction of the budget. A row with its index entry takes about _ROW_BYTES.
_ROWS_SHARE = 0.25
_ROW_BYTES = 200
_ROWS_MIN = 1_000
_CHECK_BYTES_MIN = 64 << 10
_LATEST_IDS = "SELECT max(id) FROM version GROUP BY tree, path"


class VersionBudget:
    """The size budget. It prunes when the database has used up the space that was free at the last check."""

    def __init__(self, db: Tx, megabytes: int) -> None:
        self.megabytes = megabytes
        self._db = db
        # The size of everything in the database except versions, as of the last check.
        self._other_bytes = 0

    @property
    def limit_bytes(self) -> int:
        return self.megabytes * 1_000_000

    def measure_room(self) -> int:
        return self.limit_bytes + self._other_bytes - _measure_pages(self._db)

    def enforce(self) -> None:
        if self.measure_room() < 0:
            with transaction(self._db) as tx:
                used = prune_versions(tx, int(self.limit_bytes * _TARGET_SHARE), self.limit_bytes)
                self._other_bytes = _measure_pages(tx) - min(used, self.limit_bytes - _CHECK_BYTES_MIN)


def list_pinned(db: Tx) -> set[str]:
    """Return the blobs that are never pruned: pinned ones, and the base and current files of trees not on disk."""
    rows = db.execute(
        "SELECT oid FROM pin UNION SELECT oid FROM version"
        f" WHERE id IN ({_LATEST_IDS}) AND tree IN (SELECT id FROM tree WHERE kind != 'disk') AND oid NOT NULL"
    )
    pinned = {blob for (blob,) in rows}
    for (base,) in db.execute("SELECT DISTINCT base FROM tree WHERE kind != 'disk'").fetchall():
        pinned.update(entry.blob for entry in listings.read_listing(db, str(base)).values())
    return pinned


def measure_versions(db: Tx, pinned: set[str]) -> int:
    return sum(_measure_contents(db, pinned).values()) + _ROW_BYTES * query_integer(db, "SELECT count(*) FROM version")


def prune_versions(tx: Tx, target_bytes: int, limit_bytes: int) -> int:
    """Drop content until versions take at most `target_bytes`. Return their new size."""
    _delete_old_rows(tx, max(_ROWS_MIN, int(limit_bytes * _ROWS_SHARE / _ROW_BYTES)))
    listings.delete_unused_listings(tx)
    pinned = list_pinned(tx)
    # Deleting a compression base makes other content larger, so one round may not be enough.
    while (used := measure_versions(tx, pinned)) > target_bytes and (sizes := _measure_contents(tx, pinned)):
        dropped = set()
        for blob in _rank_for_pruning(tx, sizes):
            if used <= target_bytes:
                break
            used -= sizes[blob]
            dropped.add(blob)
        work_file.delete_contents(tx, dropped)
        tx.execute("UPDATE pruning SET contents = contents + ?, at = ?", (len(dropped), times.now()))
    tx.execute(
        "UPDATE version SET omitted = 'budget'"
        " WHERE omitted IS NULL AND oid NOT NULL AND oid NOT IN (SELECT oid FROM content)"
    )
    return used


def _rank_for_pruning(db: Tx, sizes: dict[str, int]) -> list[str]:
    """Sort blobs in pruning order: unused first, each file's latest content last, and the rest by age times size.

    With age alone, one large generated file that keeps changing would evict all source code.
    """
    newest = query_integer(db, "SELECT coalesce(max(id), 0) FROM version")
    ages = dict(db.execute("SELECT oid, ? - max(id) + 1 FROM version GROUP BY oid", (newest,)))
    last = {blob for blob, _ in db.execute("SELECT oid, max(id) FROM version WHERE oid NOT NULL GROUP BY tree, path")}
    return sorted(sizes, key=lambda blob: (blob in ages, blob in last, -ages.get(blob, 0) * sizes[blob]))


def _delete_old_rows(tx: Tx, rows_max: int) -> None:
    """Delete the oldest superseded rows and update `complete_since`. Keep the row of each file's latest content."""
    horizon = tx.execute("SELECT id, at FROM version ORDER BY id DESC LIMIT 1 OFFSET ?", (rows_max,)).get
    if horizon:
        deleted = tx.execute(
            "DELETE FROM version WHERE id <= ?1"
            " AND id NOT IN (SELECT max(id) FROM version WHERE id <= ?1 GROUP BY tree, path, oid IS NULL)"
            " RETURNING tree",
            (horizon[0],),
        )
        trees = {tree for (tree,) in deleted}
        tx.executemany("UPDATE tree SET complete_since = ? WHERE id = ?", [(horizon[1], tree) for tree in trees])


def _measure_contents(db: Tx, pinned: set[str]) -> dict[str, int]:
    sizes = db.execute("SELECT oid, length(data) FROM content")
    return {blob: size + _ROW_BYTES for blob, size in sizes if blob not in pinned}


def _measure_pages(db: Tx) -> int:
    return (query_integer(db, "PRAGMA page_count") - query_integer(db, "PRAGMA freelist_count")) * query_integer(
        db, "PRAGMA page_size"
    )
