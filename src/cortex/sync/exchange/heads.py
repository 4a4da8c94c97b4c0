"""Compares local log heads with a peer's, and records the origins whose histories have forked."""

import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from msgspec import Struct

from cortex.base import limits, times
from cortex.db.connect import Tx, query_value
from cortex.errors import Invalid

_HEAD_BYTES = 8
_HEAD = re.compile(r"([1-9][0-9]{0,15}):([0-9a-f]{16})")


class Comparison(Struct, frozen=True, kw_only=True):
    """The difference between this database and a peer. The counts exclude forked and skipped origins.

    `starts` maps each origin to the first entry that the peer lacks, oldest log first. `healed` lists the origins that
    were recorded as forked but now match this peer.
    """

    to_receive: int
    to_send: int
    starts: dict[str, int]
    forks: list[str]
    healed: list[str]


class Fork(Struct, frozen=True):
    """An origin for which the peer `node` has a different history."""

    origin: str
    node: str
    found_at: str


def format_head(size: int, head: bytes) -> str:
    return f"{size}:{head[:_HEAD_BYTES].hex()}"


def read_heads(tx: Tx) -> dict[str, str]:
    """Return the `have` field of a sync message: the head of every log, by origin."""
    rows: Any = tx.execute("SELECT origin, size, head FROM ledger_log ORDER BY id")
    return {origin: format_head(size, head) for origin, size, head in rows}


def compare_heads(tx: Tx, have: Mapping[str, str], skip: Collection[str] = ()) -> Comparison:
    """Compare local heads with a peer's `have`. Raises Invalid.

    Only the side with at least as many entries can detect a fork.
    """
    skipped = set(skip)
    sizes = {origin: parse_size(head) for origin, head in have.items() if origin not in skipped}
    recorded = {fork.origin for fork in list_forks(tx)}
    to_receive = sum(sizes.values())
    to_send = 0
    starts = {}
    forks = []
    healed = []
    rows: list[Any] = tx.execute("SELECT id, origin, size, head FROM ledger_log ORDER BY id").fetchall()
    for log, origin, size, head in rows:
        peer_size = sizes.get(origin, 0)
        to_receive -= min(size, peer_size)
        if peer_size > size or origin in skipped:
            continue
        if peer_size and have[origin] != format_head(
            peer_size, head if peer_size == size else read_hash(tx, log, peer_size - 1)
        ):
            forks.append(origin)
            continue
        if origin in recorded:
            healed.append(origin)
        if peer_size < size:
            starts[origin] = peer_size
            to_send += size - peer_size
    return Comparison(to_receive=to_receive, to_send=to_send, starts=starts, forks=forks, healed=healed)


def parse_size(head: str) -> int:
    matched = _HEAD.fullmatch(head)
    if matched is None:
        raise Invalid(f"invalid log head {ascii(head)[:60]}", "use the form <size>:<first 16 hex digits of its hash>")
    return int(matched[1])


def read_hash(tx: Tx, log: int, idx: int) -> bytes:
    entry_hash = query_value(tx, "SELECT hash FROM transactions WHERE log = ? AND idx = ?", (log, idx))
    return entry_hash if isinstance(entry_hash, bytes) else b""


def record_forks(tx: Tx, node: str, forks: Iterable[str], healed: Iterable[str], at: str) -> list[str]:
    """Update the recorded forks with the peer `node`. Return the newly forked origins."""
    tx.executemany("DELETE FROM sync_fork WHERE origin = ? AND node = ?", [(origin, node) for origin in healed])
    insert = "INSERT OR IGNORE INTO sync_fork SELECT origin, ?, ? FROM ledger_log WHERE origin = ? RETURNING 1"
    return [origin for origin in forks if tx.execute(insert, (node, at, origin)).fetchall()]


def list_forks(tx: Tx) -> list[Fork]:
    rows: Any = tx.execute("SELECT origin, node, found_at FROM sync_fork ORDER BY origin, node")
    return [Fork(*row) for row in rows]


def find_clocks_ahead(tx: Tx, now: str) -> dict[str, str]:
    """Find other origins whose newest entry is dated far after `now`. Return that entry's time for each."""
    bound = times.add_seconds(now, seconds=limits.CLOCK_STEP_SECONDS)
    rows: Any = tx.execute("SELECT origin, ts FROM ledger_log WHERE active = 0 AND ts > ? ORDER BY id", (bound,))
    ahead: dict[str, str] = dict(rows)
    # Skip a log if the clock has since been fixed, that is, if one of its successors started at the correct time.
    first_entries = (
        "SELECT l.origin, t.parent, t.ts FROM ledger_log AS l CROSS JOIN transactions AS t ON t.log = l.id"
        " AND t.idx = 0 WHERE t.parent IS NOT NULL"
    )
    links: list[Any] = tx.execute(first_entries).fetchall() if ahead else []
    parents = {origin: parent.partition(" ")[0] for origin, parent, _ in links}
    for origin, _, ts in links:
        parent = parents[origin] if ts <= bound else None
        while parent in ahead:
            del ahead[parent]
            parent = parents.get(parent)
    return ahead
