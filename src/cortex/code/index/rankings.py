"""The ranked definitions behind the map, by the revision of a tree, so that a new session need not rank them again."""

from cortex.code.storage import transaction
from cortex.db.connect import Tx

RANKINGS_MAX = 8


def read_ranking(db: Tx, revision: str) -> bytes | None:
    """The stored ranking for trees of this content."""
    ranking: bytes | None = db.execute("SELECT definitions FROM ranking WHERE revision = ?", (revision,)).get
    return ranking


def store_ranking(db: Tx, revision: str, definitions: bytes) -> None:
    """Store a ranking, and delete the oldest beyond the limit."""
    with transaction(db) as tx:
        tx.execute("INSERT OR REPLACE INTO ranking (revision, definitions) VALUES (?, ?)", (revision, definitions))
        tx.execute("DELETE FROM ranking WHERE id <= last_insert_rowid() - ?", (RANKINGS_MAX,))
