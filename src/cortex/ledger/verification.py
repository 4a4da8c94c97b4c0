"""The integrity pass checks a log's entries, links, batches, nodes, checkpoints and state in constant memory.

Each leaf is re-encoded from its columns. Links are compared with the stored hashes, so that one edited entry produces
one finding.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.db.connect import Tx, query_integer
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.ledger import chain, checkpoint, encoding, merkle
from cortex.ledger.chain import LogState
from cortex.ledger.findings import Findings, LogChecked
from cortex.ledger.log_walk import LogWalk
from cortex.ledger.verified_state import VerifiedLog


class _Walk(LogWalk):
    """A pass over a transactions log. It also checks the batches and the logical clock."""

    def __init__(self, tx: Tx, state: LogState, findings: Findings, resume: VerifiedLog | None) -> None:
        super().__init__(chain.open_log(tx, state.id), state.origin, findings, resume)
        self.batch = (0, 0)
        self.batch_end = self.size
        # The roots to compare during the walk: tree size -> (source of the root, root, time in the checkpoint's row).
        self.expected: dict[int, list[tuple[str, bytes, str | None]]] = {}
        # How many earlier entries have the same timestamp as the last entry. None if that is not known yet.
        self.clock: int | None = None


def check(
    tx: Tx,
    state: LogState,
    findings: Findings,
    *,
    own_vkey: str | None,
    remembered: VerifiedLog | None,
    incremental: bool,
    progress: Progress,
) -> tuple[LogChecked, VerifiedLog]:
    """Check one log. With `incremental`, skip the entries that `remembered` covers.

    `own_vkey` is the key that this machine would sign the log with, or None if it has no key. Return a summary of the
    checks, and the state to save if there were no findings.
    """
    # The last index is cheap to look up. Count the entries only if all of them will be read anyway.
    count = query_integer(tx, "SELECT coalesce(max(idx), -1) FROM transactions WHERE log = ?", (state.id,)) + 1
    resume = remembered if incremental and remembered is not None and remembered.size <= count else None
    if resume is None:
        count = query_integer(tx, "SELECT count(*) FROM transactions WHERE log = ?", (state.id,))
    walk = _Walk(tx, state, findings, resume)
    start = walk.size
    signed = _check_checkpoints(tx, state, count, walk)
    if remembered is not None:
        _expect_remembered(remembered, count, walk)
    _walk_entries(tx, state, walk, progress)
    if resume is None and count != walk.size:
        message = f"the log has {count} rows, but only {walk.size} of them have a valid position"
        walk.report("GAP", message)
    _check_first(tx, state, walk)
    _check_state(state, walk)
    checked = LogChecked(
        origin=state.origin,
        active=state.active,
        size=walk.size,
        root=walk.root.hex(),
        checked_from=start,
        checkpoints=signed,
        signatures=describe_checkpoint_key(own_vkey, state.vkey),
        memory=describe_remembered(remembered),
    )
    return checked, walk.save_position()


def summarize_unread_log(state: LogState) -> LogChecked:
    return LogChecked(
        origin=state.origin, active=state.active, size=0, root="", checked_from=0, checkpoints=0, signatures="none",
        memory="none",
    )  # fmt: skip


def describe_remembered(log: VerifiedLog | None) -> str:
    return "none" if log is None else f"{format_count(log.size, 'entry', 'entries')}, verified at {log.verified_at}"


def describe_checkpoint_key(own_vkey: str | None, vkey: str) -> str:
    if own_vkey == vkey:
        return "this node's key"
    if own_vkey is None:
        return "the key named in the log itself (origin not checked)"
    return "the key named in the log itself, which is NOT this node's (origin not checked)"


def _expect_remembered(remembered: VerifiedLog, count: int, walk: _Walk) -> None:
    if remembered.size > count:
        walk.report(
            "ROLLBACK",
            f"the log has only {count} entries, but {remembered.size} were verified at {remembered.verified_at}",
        )
    elif remembered.size > walk.size:
        source = f"the verification at {remembered.verified_at}"
        walk.expected.setdefault(remembered.size, []).append((source, bytes.fromhex(remembered.root), None))


def _check_checkpoints(tx: Tx, state: LogState, count: int, walk: _Walk) -> int:
    seen, last_size, last_at = _find_verified_checkpoint(tx, state, walk.size)
    rows: Iterable[Any] = tx.execute(
        "SELECT seq, tree_size, tree_root, note, created_at FROM ledger_checkpoint WHERE log = ? AND seq >= ?"
        " ORDER BY seq",
        # A full pass reads every row, including any that an attacker numbered below 1.
        (state.id, seen + 1 if walk.size else -(1 << 63)),
    )
    for seq, size, root, note, created_at in rows:
        seen += 1
        if seq != seen or size <= last_size:
            walk.report("CHECKPOINT_SEQ", f"checkpoint {seq} of size {size} is out of order")
        last_size = size
        last_at = created_at
        try:
            head = checkpoint.verify(note, [state.vkey])
        except CortexError as error:
            walk.report("CHECKPOINT_SIG", f"checkpoint {seq}: {error.message}", size)
            continue
        at: str | None = created_at
        if (head.origin, head.size, head.root) != (state.origin, size, root):
            at = None
            walk.report("CHECKPOINT_SIG", f"checkpoint {seq} does not match its database row", size)
        if head.size > count:
            walk.report("TRUNCATED", f"checkpoint {seq} covers {head.size} entries, but the log has only {count}")
        elif head.size > walk.size:
            walk.expected.setdefault(head.size, []).append((f"checkpoint {seq}", head.root, at))
    if (seen, last_size, last_at) != (state.checkpoints, state.sealed_size, state.sealed_at):
        actual = f"{seen} checkpoints up to size {last_size}, the last at {last_at}"
        recorded = f"{state.checkpoints} up to size {state.sealed_size}, the last at {state.sealed_at}"
        walk.report("CHECKPOINT_SEQ", f"found {actual}, but the state row records {recorded}")
    return seen


def _find_verified_checkpoint(tx: Tx, state: LogState, size: int) -> tuple[int, int, str | None]:
    """Return the number, size and time of the last checkpoint within the `size` entries already verified."""
    row: Any = tx.execute(
        "SELECT seq, tree_size, created_at FROM ledger_checkpoint WHERE log = ? AND tree_size <= ?"
        " ORDER BY seq DESC LIMIT 1",
        (state.id, size),
    ).fetchone()
    return (0, 0, None) if row is None or not size else tuple(row)


def _walk_entries(tx: Tx, state: LogState, walk: _Walk, progress: Progress) -> None:
    total = state.size - walk.size
    done = 0
    for rows in _iter_chunks(tx, state.id, walk.size):
        for row in rows:
            _check_entry(walk, row)
        done += len(rows)
        progress(done, total, "entries")
    if walk.next != walk.batch_end:
        walk.report("GAP", "the last batch is incomplete", walk.size)


def _iter_chunks(tx: Tx, log: int, start: int) -> Iterator[list[Any]]:
    last = start - 1
    while rows := _read_chunk(tx, log, last):
        yield rows
        last = rows[-1][4]


def _read_chunk(tx: Tx, log: int, last: int) -> list[Any]:
    return tx.execute(
        f"SELECT {chain.LEAF_COLUMNS}, hash FROM transactions WHERE log = ? AND idx > ? ORDER BY idx LIMIT ?",
        (log, last, limits.VERIFY_CHUNK_LEAVES),
    ).fetchall()


def _check_entry(walk: _Walk, row: tuple[Any, ...]) -> None:
    _, batch, batch_n, _, idx, kind, _, prev, _, _, _, ts, v, stored = row
    if idx != walk.next:
        walk.report("GAP", f"entries {walk.next} to {idx - 1} are missing", walk.next)
    if not _is_well_formed(v, kind, idx, ts):
        walk.report("LEAF_FORM", f"invalid version, kind or time: version {v}, kind {kind!r}, time {ts!r}", idx)
    try:
        hashed = merkle.hash_leaf(chain.encode_row(row[:-1]))
    except Corrupt as error:
        walk.report("LEAF_FORM", error.message, idx)
        hashed = bytes(merkle.HASH_BYTES)
    if hashed != stored:
        walk.report("LEAF_HASH", "the entry's contents do not match its hash", idx)
    walk.clock = _advance_clock(walk, ts)
    walk.follow_link(idx, prev, stored, ts)
    _check_batch(walk, idx, (batch, batch_n))
    walk.add_leaf(hashed)
    if walk.size in walk.expected:
        _check_expected_roots(walk)


def _is_well_formed(v: int, kind: str, idx: int, ts: str) -> bool:
    known = v == encoding.VERSION and kind in encoding.KINDS and (kind == "origin") == (idx == 0)
    return known and times.is_stored(ts)


def _advance_clock(walk: _Walk, ts: str) -> int | None:
    """Return the logical clock's counter after an entry with the time `ts`.

    Entry 0 counts as 1, because a log's initial state row already has the time of that entry.
    """
    if ts != walk.ts:
        return 0 if walk.size else 1
    return None if walk.clock is None else walk.clock + 1


def _check_batch(walk: _Walk, idx: int, batch: tuple[int, int]) -> None:
    first, count = batch
    if idx >= walk.batch_end:
        walk.batch, walk.batch_end = batch, first + count
        if first != idx:
            walk.report("GAP", f"the batch of {count} entries from index {first} is incomplete", idx)
    elif batch != walk.batch:
        walk.report("GAP", "the previous batch is incomplete", idx)
        walk.batch, walk.batch_end = batch, first + count


def _check_expected_roots(walk: _Walk) -> None:
    for source, root, created_at in walk.expected.pop(walk.size):
        if root != walk.root:
            walk.report("HISTORY_REWRITTEN", f"the entries do not match the root of {source}", walk.size)
        elif created_at is not None and created_at != walk.ts:
            walk.report(
                "CHECKPOINT_SEQ", f"{source} ends at the time {walk.ts}, but its row records {created_at}", walk.size
            )


def _check_first(tx: Tx, state: LogState, walk: _Walk) -> None:
    row = tx.execute("SELECT kind, subject FROM transactions WHERE log = ? AND idx = 0", (state.id,)).fetchone()
    if row != ("origin", state.vkey) or not is_key_of(state.vkey, state.origin):
        walk.report("ORIGIN", "the first entry does not name this log and its key", 0)


def is_key_of(vkey: str, origin: str) -> bool:
    try:
        return checkpoint.parse_vkey(vkey).name == origin
    except Invalid:
        return False


def _check_state(state: LogState, walk: _Walk) -> None:
    expected = (walk.size, walk.head, merkle.encode_range(walk.range), walk.ts)
    if (state.size, state.head, state.range, state.ts) != expected:
        walk.report(
            "TREE_STATE", f"the state row, which records {state.size} entries, does not match the log", walk.size
        )
    elif walk.clock is not None and walk.clock != state.clock:
        message = f"the state row has the counter {state.clock}, but the entries produce {walk.clock}"
        walk.report("TREE_STATE", message, walk.size)
    walk.check_node_count()
