"""Replacement of a live database's content with another's, in one transaction.

Other processes may keep using the database. They see the old content until the commit and the new content after it.
SQLite's backup API cannot do this safely: it takes the write lock only when it starts to overwrite, so commits made
after the old content was saved would be lost.
"""

from collections.abc import Callable
from pathlib import Path

from cortex.db.connect import Tx, query_integer

_TABLES = (
    "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND name NOT LIKE '%!_fts%' ESCAPE '!'"
    " AND name NOT LIKE 'sqlite!_%' ESCAPE '!' ORDER BY rowid"
)
_INDEXES = ("revision_fts", "window_fts")
_TRIGGERS = "SELECT name, sql FROM main.sqlite_schema WHERE type = 'trigger'"


def replace(target: Tx, source: Path, keep: Callable[[], None]) -> None:
    """Replace the content of `target` with that of `source`. Both databases must have the same schema.

    `keep` is called while the write lock is held. It can therefore back up exactly the content being replaced, using
    another connection. It may also modify `source`.
    """
    target.execute("PRAGMA foreign_keys = OFF")
    try:
        target.execute("BEGIN IMMEDIATE")
        try:
            keep()
            target.execute("ATTACH ? AS source", (str(source),))
            _copy(target)
            target.execute("COMMIT")
        finally:
            if target.in_transaction:
                target.execute("ROLLBACK")
    finally:
        if "source" in target.db_names():
            target.execute("DETACH source")


def _copy(tx: Tx) -> None:
    triggers = tx.execute(_TRIGGERS).fetchall()
    for name, _ in triggers:
        tx.execute(f"DROP TRIGGER main.{name}")
    before = query_integer(tx, "SELECT change_seq FROM main.file_state")
    for index in _INDEXES:
        tx.execute(f"INSERT INTO {index} ({index}) VALUES ('delete-all')")
    for (name,) in tx.execute(_TABLES).fetchall():
        # table_info omits generated columns, which SQLite computes itself.
        columns = ", ".join(str(row[0]) for row in tx.execute("SELECT name FROM pragma_table_info(?)", (name,)))
        tx.execute(f"DELETE FROM main.{name}")
        tx.execute(f"INSERT INTO main.{name} ({columns}) SELECT {columns} FROM source.{name}")
    # Reset the commit token, so that commit recovery cannot match a token from the source database. Keep change_seq
    # increasing, because other processes track it. Change the epoch to invalidate their cached vectors.
    tx.execute("UPDATE file_state SET change_seq = max(change_seq, ?) + 1, commit_token = randomblob(12)", (before,))
    tx.execute("UPDATE vector_epoch SET epoch = randomblob(8)")
    for index in _INDEXES:
        tx.execute(f"INSERT INTO {index} ({index}) VALUES ('rebuild')")
    for _, sql in triggers:
        tx.execute(str(sql))
