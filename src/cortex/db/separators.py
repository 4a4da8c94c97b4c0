"""Removes deleted words from the page separators of the full-text indexes.

FTS5 stores a prefix of each page's first word in its `_idx` table, and may keep it after the word or page is deleted.
The page's current first word is a valid separator too, so the index need not be rebuilt (sqlite.org/fts5.html, 9).
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

from cortex.db.connect import Tx

_INDEXES = ("revision_fts", "window_fts", "turn_fts")
_PAGES = (
    "SELECT segid, term, block FROM {0}_idx LEFT JOIN {0}_data ON id = (segid << 37) + (pgno >> 1)"
    " WHERE length(term) > 1"  # the first byte only identifies the kind of index
)


class Separator(NamedTuple):
    table: str
    segment: int
    prefix: bytes


def list_stale(tx: Tx) -> list[Separator]:
    """List the separators that are not a prefix of their page's first word."""
    stale = []
    for table in _INDEXES:
        if tx.table_exists("main", f"{table}_idx"):
            rows: Any = tx.execute(_PAGES.format(table))
            for segment, prefix, page in rows:
                if not _read_first_word(page).startswith(prefix):
                    stale.append(Separator(table, segment, prefix))
    return stale


def replace_stale(tx: Tx, stale: Iterable[Separator]) -> None:
    """Replace separators. They may have been listed in an earlier transaction."""
    same = "segid = ?1 AND term = ?2"
    for table, segment, prefix in stale:
        rows: list[Any] = tx.execute(f"{_PAGES.format(table)} AND {same}", (segment, prefix)).fetchall()
        for _, _, page in rows:
            if word := _read_first_word(page):
                tx.execute(f"UPDATE {table}_idx SET term = ?3 WHERE {same}", (segment, prefix, word))
            else:
                tx.execute(f"DELETE FROM {table}_idx WHERE {same}", (segment, prefix))


def _read_first_word(page: bytes | None) -> bytes:
    """Return a page's first word, or nothing. The header locates the footer, which lists the offsets of the words."""
    if page is None or (footer := int.from_bytes(page[2:4])) >= len(page):
        return b""
    offset, _ = _read_varint(page, footer)
    length, start = _read_varint(page, offset)
    return page[start : start + length]


def _read_varint(page: bytes, at: int) -> tuple[int, int]:
    """Return a number and the offset after it."""
    value = 0
    for byte in page[at : at + 4]:
        value = (value << 7) | (byte & 0x7F)
        at += 1
        if byte < 0x80:
            break
    return value, at
