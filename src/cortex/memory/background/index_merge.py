"""Merges the segments of the full-text indexes in a database with many messages.

Removing a text without a trace looks up each of its words in every segment. Erasing does that, and so does adding a
message, which replaces its neighbour's window. Left alone, FTS5 keeps more large segments as the database grows.
"""

import asyncio
from functools import partial
from typing import Any

from cortex.base.system.file_lock import try_optional_lock
from cortex.db.connect import Tx, query_integer
from cortex.db.database import Database
from cortex.memory.index.full_text import FACTS, WINDOWS

MERGE_FROM_ROWS = 20_000
# A merge is due once this many pages, and this share of all pages, are outside the largest segment.
UNMERGED_PAGES_MIN = 500
UNMERGED_ONE_IN = 64
# The pages written in one transaction, and the pause in which other writers get the lock.
MERGE_STEP_PAGES = 400
MERGE_PAUSE_SECONDS = 0.15


def is_large(tx: Tx) -> bool:
    return query_integer(tx, "SELECT coalesce(max(id), 0) FROM turn_window") >= MERGE_FROM_ROWS


async def merge_if_due(database: Database) -> None:
    with try_optional_lock(f"{database.path}.merge-lock") as has_turn:
        if has_turn and await database.read(_is_due):
            for index in (FACTS, WINDOWS):
                await _merge_index(database, index.table)


def _is_due(tx: Tx) -> bool:
    rows: Any = tx.execute(f"SELECT (max(pgno) - min(pgno)) / 2 + 1 FROM {WINDOWS.table}_idx GROUP BY segid")
    sizes: list[int] = sorted(pages for (pages,) in rows)
    return sum(sizes[:-1]) >= max(UNMERGED_PAGES_MIN, sum(sizes) // UNMERGED_ONE_IN)


async def _merge_index(database: Database, table: str) -> None:
    """A negative number of pages starts a merge of all segments, and a positive one continues it."""
    pages = -MERGE_STEP_PAGES
    while True:
        # Stand back during a sweep, which would have to clear every new page.
        with try_optional_lock(database.sweep_lock_path) as has_turn:
            if has_turn:
                if not await database.write(partial(_merge_pages, table=table, pages=pages)):
                    return
                pages = MERGE_STEP_PAGES
        await asyncio.sleep(MERGE_PAUSE_SECONDS)


def _merge_pages(tx: Tx, table: str, pages: int) -> bool:
    """Return whether there was anything to merge. The command itself counts as one change."""
    before = tx.total_changes()
    tx.execute(f"INSERT INTO {table} ({table}, rank) VALUES ('merge', ?)", (pages,))
    return tx.total_changes() - before > 1
