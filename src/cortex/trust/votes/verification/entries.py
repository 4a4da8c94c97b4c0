"""The integrity pass over the vote ledger, which streams its leaves, links, nodes, batches, checkpoints and state.

Each leaf is re-encoded from its columns. A chunk of rows is checked as a whole, and row by row only if that fails.
Links are compared with the stored hashes, so that one edited row produces one finding.
"""

import hashlib
import operator
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import batched
from json.encoder import encode_basestring
from typing import Any

from msgspec import structs

from cortex.base import limits
from cortex.base.progress import Progress
from cortex.db.connect import Tx, query_integer
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.ledger import checkpoint, merkle
from cortex.ledger.findings import Findings
from cortex.ledger.log_walk import BLOCK_LEAVES, LogWalk
from cortex.ledger.verification import is_key_of
from cortex.ledger.verified_state import VerifiedVotesLog
from cortex.trust.votes import checkpoint_signing, events, policy
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AdminRotated, Event, Genesis, LogRestored, PolicySet
from cortex.trust.votes.log import Log
from cortex.trust.votes.policy import UNIT

# The columns that `logs.encode_row` takes, followed by the display copy of the weight.
COLUMNS = f"{logs.LEAF_COLUMNS}, vote_weight"

# A chunk of this size fits the CPU cache. Chunks of 16,384 rows take 25% longer.
_CHUNK = 2 * BLOCK_LEAVES
_TIMES = re.compile(r"(?:[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\.[0-9]{6}Z\n)*")

_text = encode_basestring
_sha256 = hashlib.sha256
Row = tuple[Any, ...]

_Row = tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class VotesChecked:
    """A summary of what the pass checked."""

    size: int
    root: bytes
    votes: int
    merkle_roots: int
    checkpoints: int
    checked_from: int


class _Walk(LogWalk):
    """A pass over the vote ledger. It also tracks vote batches and key changes."""

    def __init__(self, tx: Tx, log: Log, findings: Findings, resume: VerifiedVotesLog | None) -> None:
        super().__init__(logs.open_log(tx), log.origin, findings, resume)
        self.votes = resume.votes if resume else 0
        self.admin = resume.admin if resume else ""
        self.policy = resume.policy if resume else ""
        # The checkpoint signing keys, each with the log size from which it is valid.
        self.vkeys = [(resume.size, resume.vkey)] if resume else []
        rows: list[Any] = tx.execute(
            "SELECT id, hash, timestamp FROM vote_ledger WHERE kind = 'vote' AND id <= ? ORDER BY id DESC LIMIT ?",
            (self.size, self.votes % limits.VOTE_BATCH_LEAVES),
        ).fetchall()
        # (row, hash, time) of the votes since the last complete batch.
        self.batch: list[tuple[int, bytes, str]] = rows[::-1]


def check(
    tx: Tx,
    log: Log,
    findings: Findings,
    *,
    remembered: VerifiedVotesLog | None,
    incremental: bool,
    progress: Progress,
) -> tuple[VotesChecked, VerifiedVotesLog]:
    """Check the log. With `incremental`, skip the leaves that `remembered` covers.

    Return a summary of the checks, and the state to save if there were no findings.
    """
    last_id = query_integer(tx, "SELECT coalesce(max(id), 0) FROM vote_ledger")
    resume = remembered if incremental and remembered is not None and remembered.size <= last_id else None
    walk = _Walk(tx, log, findings, resume)
    start = walk.size
    _check_first(tx, log, walk)
    checker = CheckpointChecker(tx, log.origin, start, findings, lambda size: _find_vkey_at(walk, size))
    if remembered is not None and start < remembered.size <= last_id:
        checker.expect(remembered.size, f"the verification at {remembered.verified_at}", bytes.fromhex(remembered.root))
    done = 0
    for rows in _iter_chunks(tx, None if resume is None else start):
        _check_chunk(tx, walk, rows, checker)
        done += len(rows)
        progress(done, log.size - start, "entries")
    checker.end(walk.size)
    for number in checkpoint_signing.find_forged(tx, log.origin, start, lambda size: _find_vkey_at(walk, size)):
        walk.report("BATCH_ROOT", f"batch {number} has an invalid signature")
    if remembered is not None and remembered.size > walk.size:
        message = (
            f"the log has only {walk.size} entries, but {remembered.size} were verified at {remembered.verified_at}"
        )
        walk.report("ROLLBACK", message)
    _check_state(tx, log, walk)
    checked = VotesChecked(
        size=walk.size,
        root=walk.root,
        votes=walk.votes,
        merkle_roots=walk.votes // limits.VOTE_BATCH_LEAVES,
        checkpoints=checker.seen,
        checked_from=start,
    )
    return checked, _build_verified_state(walk)


def _build_verified_state(walk: _Walk) -> VerifiedVotesLog:
    return VerifiedVotesLog(
        **structs.asdict(walk.save_position()),
        votes=walk.votes,
        vkey=walk.vkeys[-1][1] if walk.vkeys else "",
        admin=walk.admin,
        policy=walk.policy,
    )


def _iter_chunks(tx: Tx, after: int | None) -> Iterator[tuple[Row, ...]]:
    """Yield chunks of all rows, or of those after row `after`, reading the table rather than an index."""
    where = "" if after is None else f"WHERE id > {after:d}"
    rows: Any = tx.execute(f"SELECT {COLUMNS} FROM vote_ledger NOT INDEXED {where} ORDER BY id")
    yield from batched(rows, _CHUNK)


def _check_chunk(tx: Tx, walk: _Walk, rows: tuple[Row, ...], checker: CheckpointChecker) -> None:
    hashes = _hash_rows(rows, walk.origin)
    if hashes is None or not _is_chunk_valid(walk, rows, hashes):
        hashes = [_check_row(walk, row) for row in rows]
    else:
        walk.head, walk.ts, walk.next = hashes[-1], rows[-1][13], rows[-1][0]
    for row in rows:
        if row[12] is not None or row[1] != "vote":
            _check_event(walk, row)
    _check_batches(tx, walk, rows, hashes)
    _add_to_tree(walk, rows, hashes, checker)


def _hash_rows(rows: tuple[Row, ...], origin: str) -> list[bytes] | None:
    """Hash each row. Return None if a row cannot be encoded, or if its two weight columns disagree.

    This is the hot loop of the pass, so it inlines `logs.encode_row` for votes.
    """
    origin_json = _text(origin)
    sha256 = _sha256
    hashes: list[bytes] = []
    add = hashes.append
    try:
        for row in rows:
            (number, kind, fact, agent, vote, weight, event_id, key, author, digest, reason, at, event, ts, signature,
             v, prev, _, mirror) = row  # fmt: skip
            if kind != "vote" or event is not None:
                add(merkle.hash_leaf(logs.encode_row(row, origin)))
                continue
            why = "null" if reason is None else f'"{reason.hex()}"'
            add(sha256(
                f'\0{{"event":{{"agent":{_text(agent)},"at":{_text(at)},"author":{_text(author)},"fact":{_text(fact)}'
                f',"fact_digest":"{digest.hex()}","id":{_text(event_id)},"key":"{key.hex()}","log":{origin_json}'
                f',"reason_digest":{why},"v":1,"vote":{vote}}},"idx":{number - 1},"kind":"vote","prev":"{prev.hex()}"'
                f',"sigs":["{signature.hex()}"],"ts":{_text(ts)},"v":{v},"weight_e6":{weight}}}'.encode()
            ).digest())  # fmt: skip
            if mirror != weight / UNIT:
                return None
    except TypeError, AttributeError, Corrupt:
        return None
    return hashes


def _is_chunk_valid(walk: _Walk, rows: tuple[Row, ...], hashes: list[bytes]) -> bool:
    """Check whether a chunk matches its hashes, links to the previous entry, and has valid times and no gaps."""
    columns = list(zip(*rows, strict=True))
    times = columns[13]
    stored = columns[17]
    return (
        hashes == list(stored)
        and columns[16] == (walk.head, *stored[:-1])
        and columns[0] == tuple(range(walk.next + 1, walk.next + 1 + len(rows)))
        and walk.ts <= times[0]
        and all(map(operator.le, times, times[1:], strict=False))
        and _TIMES.fullmatch("\n".join(times) + "\n") is not None
        and set(columns[15]) == {events.VERSION}
    )


def _check_row(walk: _Walk, row: Row) -> bytes:
    number = row[0]
    ts = row[13]
    prev = row[16]
    stored = row[17]
    idx = number - 1
    if idx != walk.next:
        walk.report("GAP", f"expected entry {walk.next}, found entry {idx}", walk.next)
    hashed = bytes(merkle.HASH_BYTES)
    try:
        hashed = merkle.hash_leaf(logs.encode_row(row, walk.origin))
    except Corrupt as error:
        walk.report("LEAF_FORM", error.message, idx)
    if hashed != stored:
        walk.report("LEAF_HASH", "the entry's contents do not match its hash", idx)
    for code, what in _find_row_faults(row):
        walk.report(code, what, idx)
    walk.follow_link(idx, prev, stored, ts)
    return hashed


def _find_row_faults(row: Row) -> Iterator[tuple[str, str]]:
    kind = row[1]
    weight = row[5]
    ts = row[13]
    version = row[15]
    mirror = row[18]
    if version != events.VERSION or _TIMES.fullmatch(f"{ts}\n") is None:
        yield "LEAF_FORM", f"invalid version or time: version {version}, time {ts!r}"
    if kind == "vote" and (weight is None or mirror != weight / UNIT):
        yield "WEIGHT_MIRROR", f"vote_weight is {mirror}, but weight_e6 is {weight}"


def _check_event(walk: _Walk, row: Row) -> None:
    """Check a leaf whose event is stored as JSON. Update the walk's keys and policy from it."""
    number = row[0]
    kind = row[1]
    event_id = row[6]
    event_json = row[12]
    mirror = row[18]
    if event_json is None:
        return  # already reported as a row that cannot be encoded
    if mirror is not None:
        walk.report("WEIGHT_MIRROR", f"a {kind} event has a weight", number - 1)
    try:
        event = events.decode(kind, event_json.encode())
        if kind == "vote" or (kind == "genesis") != (number == 1):
            raise Invalid(f"an event of kind {kind} is not allowed at this index or in this column")
        if (event.id, event.log) != (event_id, walk.origin):
            raise Invalid(f"the row of {event_id} contains the event {event.id} of the log {event.log}")
    except Invalid as error:
        walk.report("LEAF_FORM", error.message, number - 1)
        return
    _track_event(walk, event, number)


def _track_event(walk: _Walk, event: Event, size: int) -> None:
    match event:
        case Genesis():
            walk.admin, walk.policy = event.key, policy.encode(event.policy)
            walk.vkeys.append((size, event.vkey))
        case LogRestored():
            walk.vkeys.append((size, event.vkey))
        case AdminRotated():
            walk.admin = event.new
        case PolicySet():
            walk.policy = policy.encode(event.policy)


def _find_vkey_at(walk: _Walk, size: int) -> str | None:
    return next((vkey for since, vkey in reversed(walk.vkeys) if since <= size), None)


def _check_batches(tx: Tx, walk: _Walk, rows: tuple[Row, ...], hashes: list[bytes]) -> None:
    batch = walk.batch
    before = len(batch)
    batch += [(row[0], hashed, row[13]) for row, hashed in zip(rows, hashes, strict=True) if row[1] == "vote"]
    number = (walk.votes - before) // limits.VOTE_BATCH_LEAVES
    walk.votes += len(batch) - before
    complete = len(batch) // limits.VOTE_BATCH_LEAVES * limits.VOTE_BATCH_LEAVES
    for start in range(0, complete, limits.VOTE_BATCH_LEAVES):
        number += 1
        batch_votes = batch[start : start + limits.VOTE_BATCH_LEAVES]
        root = merkle.compute_root(hashed for _, hashed, _ in batch_votes)
        stored = tx.execute(
            "SELECT root_hash, vote_start_id, vote_end_id, vote_count, created_at FROM vote_merkle_roots WHERE id = ?",
            (number,),
        ).fetchone()
        if stored != (root, batch_votes[0][0], batch_votes[-1][0], len(batch_votes), batch_votes[-1][2]):
            message = f"batch {number} {'is missing' if stored is None else 'does not match its votes'}"
            walk.report("BATCH_ROOT", message, batch_votes[-1][0] - 1)
    walk.batch = batch[complete:]


def _add_to_tree(walk: _Walk, rows: tuple[Row, ...], hashes: list[bytes], checker: CheckpointChecker) -> None:
    """Add a chunk's leaves to the tree. At each size with an expected root, compare the roots."""
    at = 0
    while at < len(hashes):
        stop = checker.get_next_size()
        end = len(hashes) if stop is None else min(len(hashes), at + stop - walk.size)
        walk.add_leaves(hashes[at:end])
        at = end
        if walk.size == stop:
            checker.check_size(walk.size, walk.root, rows[at - 1][13])


def _check_first(tx: Tx, log: Log, walk: _Walk) -> None:
    """Check that leaf 0 is this log's genesis, and that its signing key is named after the log."""
    row: Any = tx.execute("SELECT kind, event FROM vote_ledger WHERE id = 1").fetchone()
    kind, event_json = row or (None, None)
    try:
        genesis = events.decode(str(kind), (event_json or "").encode())
    except Invalid:
        genesis = None
    if not isinstance(genesis, Genesis) or genesis.log != log.origin or not is_key_of(genesis.vkey, log.origin):
        walk.report("ORIGIN", "the first entry is not this log's genesis", 0)


def _check_state(tx: Tx, log: Log, walk: _Walk) -> None:
    walked: dict[str, object] = {
        "vkey": walk.vkeys[-1][1] if walk.vkeys else "", "admin": bytes.fromhex(walk.admin), "policy": walk.policy,
        "size": walk.size, "head": walk.head, "range": merkle.encode_range(walk.range), "ts": walk.ts,
        "votes": walk.votes,
    }  # fmt: skip
    mismatches = [name for name, expected in walked.items() if getattr(log, name) != expected]
    if mismatches:
        message = f"the state row does not match the {walk.size} entries in: {', '.join(mismatches)}"
        walk.report("TREE_STATE", message, walk.size)
    walk.check_node_count()
    batches = query_integer(tx, "SELECT count(*) FROM vote_merkle_roots")
    if batches != walk.votes // limits.VOTE_BATCH_LEAVES:
        message = f"the log has {batches} batches, expected {walk.votes // limits.VOTE_BATCH_LEAVES}"
        walk.report("BATCH_ROOT", message)


# Checks the vote ledger's checkpoints. Each is checked when the integrity pass reaches its size.


class CheckpointChecker:
    """Checks the checkpoints beyond `start` leaves, and any other expected roots.

    The pass stops at the size that `get_next_size` returns and calls `check_size`. `vkey_at` returns the signing key
    for any size that the pass has reached.
    """

    def __init__(
        self, tx: Tx, origin: str, start: int, findings: Findings, vkey_at: Callable[[int], str | None]
    ) -> None:
        self._tx = tx
        self._origin = origin
        self._findings = findings
        self._vkey_at = vkey_at
        self._size = start
        self._expected: dict[int, tuple[str, bytes]] = {}
        covered: Any = tx.execute(
            "SELECT id, tree_size, created_at FROM vote_checkpoints WHERE tree_size BETWEEN 1 AND ?"
            " ORDER BY id DESC LIMIT 1",
            (start,),
        ).fetchone()
        self.seen: int = covered[0] if covered else 0
        self._last_size: int = covered[1] if covered else 0
        self._last_at: str | None = covered[2] if covered else None
        # A full pass reads every row, including any that an attacker numbered below 1.
        where = f"WHERE id > {self.seen:d}" if start else ""
        self._rows: Any = tx.execute(
            f"SELECT id, tree_size, tree_root, note, created_at FROM vote_checkpoints {where} ORDER BY id"
        )
        self._row = self._read_next_row()

    def expect(self, size: int, source: str, root: bytes) -> None:
        """Expect a root at a size. `source` names where the root came from, for the finding."""
        self._expected[size] = (source, root)

    def get_next_size(self) -> int | None:
        sizes = list(self._expected) if self._row is None else [*self._expected, self._row[1]]
        return min(sizes, default=None)

    def check_size(self, size: int, root: bytes, ts: str) -> None:
        self._size = size
        source, expected = self._expected.pop(size, ("", root))
        if root != expected:
            self._report_rewrite(source, size)
        while self._row is not None and self._row[1] == size:
            number, _, _, _, created_at = self._row
            signed_root = self._verify_row(self._row)
            if signed_root is not None and signed_root != root:
                self._report_rewrite(f"checkpoint {number}", size)
            elif signed_root is not None and created_at != ts:
                self._add(
                    "CHECKPOINT_SEQ",
                    f"checkpoint {number} ends at the time {ts}, but its row records {created_at}",
                    size,
                )
            self._row = self._read_next_row()

    def end(self, size: int) -> None:
        """Report any checkpoints beyond the log's `size` leaves. Then check the node's checkpoint state row."""
        while self._row is not None:
            number, covers = self._row[:2]
            self._verify_row(self._row)
            self._add("TRUNCATED", f"checkpoint {number} covers {covers} entries, but the log has only {size}")
            self._row = self._read_next_row()
        row: Any = self._tx.execute("SELECT checkpoints, sealed_size, sealed_at FROM vote_seal").fetchone()
        # There is no row before the first checkpoint.
        if (row or (0, 0, None)) != (self.seen, self._last_size, self._last_at):
            message = f"found {self.seen} checkpoints up to size {self._last_size}, but the state row records {row}"
            self._add("CHECKPOINT_SEQ", message)

    def _read_next_row(self) -> _Row | None:
        """Return the next checkpoint that the pass has not reached yet, reporting any that are out of order."""
        for row in self._rows:
            number, size, _, _, created_at = row
            self.seen += 1
            if number != self.seen or size <= self._last_size:
                self._add("CHECKPOINT_SEQ", f"checkpoint {number} of {size} entries is out of order", size)
            self._last_size = size
            self._last_at = created_at
            if size > self._size:
                return tuple(row)
            self._verify_row(row)
        return None

    def _verify_row(self, row: _Row) -> bytes | None:
        number, size, root, note, _ = row
        vkey = self._vkey_at(size)
        if vkey is None:
            self._add("CHECKPOINT_SIG", f"the log has no signing key at the size of checkpoint {number}", size)
            return None
        try:
            signed = checkpoint.verify(note, [vkey])
        except CortexError as error:
            self._add("CHECKPOINT_SIG", f"checkpoint {number}: {error.message}", size)
            return None
        if (signed.origin, signed.size, signed.root) != (self._origin, size, root):
            self._add("CHECKPOINT_SIG", f"checkpoint {number} does not match its database row", size)
            return None
        return signed.root

    def _report_rewrite(self, source: str, size: int) -> None:
        self._add("HISTORY_REWRITTEN", f"the entries do not match the root of {source}", size)

    def _add(self, code: str, what: str, entry: int | None = None) -> None:
        self._findings.add(code, what, origin=self._origin, entry=entry)
