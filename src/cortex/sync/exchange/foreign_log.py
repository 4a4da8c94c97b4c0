"""Validates entries from another origin and appends them, unchanged, to the local copy of that origin's log."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.ledger import chain, checkpoint, checkpoint_signing, encoding, merkle
from cortex.ledger.chain import LogState
from cortex.ledger.checkpoint import Checkpoint
from cortex.sync.exchange.heads import read_hash
from cortex.sync.exchange.messages import LogRange, WireLeaf

_ORIGIN = re.compile(f"cortex/{chain.LOG}/[0-9a-f]{{16}}/[0-9a-f]{{16}}")
_HASH = re.compile("[0-9a-f]{64}")


class HashedLeaf(NamedTuple):
    """A received entry with its position and hashes."""

    leaf: WireLeaf
    idx: int
    prev: bytes
    hash: bytes


class CheckedRange(Struct, frozen=True):
    """An internally consistent range of entries. `signed` is the checkpoint in its note."""

    sent: LogRange
    entries: list[HashedLeaf]
    signed: Checkpoint | None

    @property
    def end(self) -> int:
        return self.sent.start + len(self.entries)


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Invalid(problem, "run `cortex ledger verify` on the node that sent it")


def hash_range(sent: LogRange) -> CheckedRange:
    """Check the key, signature, leaves, batches and links of a range, and hash it. Raises a CortexError."""
    require(_ORIGIN.fullmatch(sent.origin), "invalid origin name")
    require(checkpoint.parse_vkey(sent.vkey).name == sent.origin, "the key belongs to another origin")
    require(
        sent.leaves and _HASH.fullmatch(sent.before), "the range has no entries, or no valid hash of the previous entry"
    )
    if sent.start == 0:
        first = (sent.before, sent.leaves[0].subject)
        require(first == (encoding.hash_origin(sent.origin), sent.vkey), "entry 0 does not name its log and key")
    head = bytes.fromhex(sent.before)
    entries = []
    batch = (sent.start, 0)
    for idx, leaf in enumerate(sent.leaves, sent.start):
        if leaf.v != encoding.VERSION or leaf.kind not in encoding.KINDS:
            raise Invalid(f"entry {idx} is of an unknown kind or version: upgrade this node", "upgrade Cortex")
        batch = (idx, leaf.batch_n) if idx == sum(batch) else batch
        require((leaf.batch, leaf.batch_n) == batch, f"the batch of entry {idx} is incomplete")
        require(leaf.digest is None or _HASH.fullmatch(leaf.digest), f"entry {idx} has a malformed digest")
        prev = head
        head = merkle.hash_leaf(encoding.encode_new_leaf(idx=idx, prev=head.hex(), **leaf._asdict()))
        entries.append(HashedLeaf(leaf, idx, prev, head))
    require(sum(batch) == sent.start + len(entries), "the last batch is incomplete")
    require(head.hex() == sent.head, "the entries do not hash to the head")
    signed = None if sent.note is None else checkpoint.verify(sent.note, [sent.vkey], origin=sent.origin)
    return CheckedRange(sent, entries, signed)


def build_empty_state(sent: LogRange) -> LogState:
    """Return the state of a log before its first entry. `append_entries` creates its row and id."""
    head = bytes.fromhex(encoding.hash_origin(sent.origin))
    return LogState(
        id=0, origin=sent.origin, vkey=sent.vkey, active=False, size=0, head=head, range=b"", ts=sent.leaves[0].ts,
        clock=0, checkpoints=0, sealed_size=0, sealed_at=None,
    )  # fmt: skip


def is_fork(tx: Tx, state: LogState, received: CheckedRange) -> bool:
    """Check whether a received range conflicts with the stored log. The range must start at or before the log's end."""
    if received.end <= state.size:
        return read_hash(tx, state.id, received.end - 1) != received.entries[-1].hash
    return received.entries[state.size - received.sent.start].prev != state.head


def check_continuation(tx: Tx, state: LogState, received: CheckedRange) -> None:
    """Check a range against the stored log: its key, times, revision ids and signed root. Raises Invalid."""
    require(received.sent.vkey == state.vkey, "the signing key differs from the one that the log started with")
    new = received.entries[state.size - received.sent.start :]
    ts = state.ts
    clock = state.clock
    incarnation = state.incarnation
    for leaf, idx, _, _ in new:
        micros = times.to_micros(leaf.ts)
        require(leaf.ts >= ts and 0 <= micros < chain.MICROS_END, f"the time of entry {idx} is out of order")
        ts, clock = leaf.ts, clock + 1 if leaf.ts == ts else 0
        require(
            leaf.rev in {None, f"{micros:014x}-{clock:06x}-{incarnation}"}, f"entry {idx} has the wrong revision id"
        )
    signed = received.signed
    if signed is None or signed.size > received.end:
        return
    if signed.size <= state.size:
        root = chain.open_log(tx, state.id).compute_root(signed.size)
    else:
        compact = merkle.decode_range(state.range, state.size)
        for entry in new[: signed.size - state.size]:
            merkle.append_to_range(compact, entry.idx, entry.hash)
        root = merkle.compute_range_root(compact, signed.size)
    require(root == signed.root, f"the origin signed a different root over its first {signed.size} entries")


def append_entries(tx: Tx, state: LogState, entries: Sequence[HashedLeaf]) -> LogState:
    """Append checked entries, which must end with a complete batch. Return the log's new state."""
    log = state.id or chain.create_log(tx, state.origin, state.vkey, at=state.ts, active=False).id
    compact = merkle.decode_range(state.range, state.size)
    ts = state.ts
    clock = state.clock
    rows: list[tuple[object, ...]] = []
    nodes: list[tuple[int, int, int, bytes]] = []
    for leaf, idx, prev, hashed in entries:
        nodes += [(log, *node) for node in merkle.append_to_range(compact, idx, hashed)[limits.NODE_LEVEL_MIN :]]
        ts, clock = leaf.ts, clock + 1 if leaf.ts == ts else 0
        digest = None if leaf.digest is None else bytes.fromhex(leaf.digest)
        rows.append((log, idx, leaf.v, *leaf[:5], digest, leaf.actor, ts, leaf.batch, leaf.batch_n, prev, hashed))
    size = state.size + len(entries)
    packed = merkle.encode_range(compact)
    after = structs.replace(state, id=log, size=size, head=entries[-1].hash, range=packed, ts=ts, clock=clock)
    chain.write_entries(tx, after, rows, nodes)
    return after


def store_note(tx: Tx, state: LogState, received: CheckedRange) -> None:
    """Store the range's checkpoint if the log has reached its size. Proofs and exports need it."""
    signed = received.signed
    note = received.sent.note
    if signed is not None and note is not None and state.sealed_size < signed.size <= min(state.size, received.end):
        [(at,)] = tx.execute("SELECT ts FROM transactions WHERE log = ? AND idx = ?", (state.id, signed.size - 1))
        checkpoint_signing.store_checkpoint(tx, state, signed, note, str(at))
