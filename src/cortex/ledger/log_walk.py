"""The integrity checks that the facts log and the vote ledger share: entry order, hash links and the Merkle tree."""

from cortex.base import limits
from cortex.ledger import encoding, merkle
from cortex.ledger.findings import Findings
from cortex.ledger.stored_log import StoredLog
from cortex.ledger.verified_state import VerifiedLog

BLOCK_LEAVES = 1 << limits.NODE_LEVEL_MIN


class LogWalk:
    """The state of a pass over a log. It starts at the first entry, or where an earlier verification ended."""

    def __init__(self, log: StoredLog, origin: str, findings: Findings, resume: VerifiedLog | None) -> None:
        self.log = log
        self.origin = origin
        self._findings = findings
        self.size = resume.size if resume else 0
        self.head = bytes.fromhex(resume.head if resume else encoding.hash_origin(origin))
        self.range = merkle.decode_range(bytes.fromhex(resume.range), resume.size) if resume else []
        self.ts = resume.ts if resume else ""
        # The index that the next entry should have. Unlike `size`, it skips over gaps.
        self.next = self.size

    @property
    def root(self) -> bytes:
        return merkle.compute_range_root(self.range, self.size)

    def report(self, code: str, what: str, entry: int | None = None) -> None:
        self._findings.add(code, what, origin=self.origin, entry=entry)

    def follow_link(self, idx: int, prev: bytes, stored_hash: bytes, ts: str) -> None:
        """Check that an entry follows the previous one. This uses stored hashes, so one edit gives only one finding."""
        if prev != self.head:
            self.report("CHAIN_LINK", "the entry does not link to the previous entry", idx)
        if ts < self.ts:
            self.report("TIME_ORDER", f"the entry's time {ts} is earlier than the previous entry's time {self.ts}", idx)
        self.head, self.ts, self.next = stored_hash, ts, idx + 1

    def add_leaf(self, leaf_hash: bytes) -> None:
        nodes = merkle.append_to_range(self.range, self.size, leaf_hash)
        self.size += 1
        for level, index, node in nodes[limits.NODE_LEVEL_MIN :]:
            self._check_node(level, index, node)

    def add_leaves(self, hashes: list[bytes]) -> None:
        """Like `add_leaf` for each hash, but faster: aligned blocks are added as whole subtrees."""
        at = 0
        while at < len(hashes):
            if self.size % BLOCK_LEAVES or at + BLOCK_LEAVES > len(hashes):
                self.add_leaf(hashes[at])
                at += 1
                continue
            block_root = merkle.compute_root(hashes[at : at + BLOCK_LEAVES])
            nodes = merkle.append_to_range(self.range, self.size >> limits.NODE_LEVEL_MIN, block_root)
            at += BLOCK_LEAVES
            self.size += BLOCK_LEAVES
            for level, index, node in nodes:
                self._check_node(level + limits.NODE_LEVEL_MIN, index, node)

    def check_node_count(self) -> None:
        count = self.log.count_stored_nodes()
        expected = sum(self.size >> level for level in range(limits.NODE_LEVEL_MIN, self.size.bit_length()))
        if count != expected:
            self.report("TREE_NODE", f"the tree has {count} stored nodes, expected {expected}")

    def save_position(self) -> VerifiedLog:
        """Return the state from which a later verification can resume. The caller sets `verified_at`."""
        return VerifiedLog(
            origin=self.origin,
            size=self.size,
            root=self.root.hex(),
            range=merkle.encode_range(self.range).hex(),
            head=self.head.hex(),
            ts=self.ts,
            verified_at="",
        )

    def _check_node(self, level: int, index: int, node: bytes) -> None:
        if self.log.find_stored_node(level, index) != node:
            self.report("TREE_NODE", f"stored node {index} of level {level} does not match the entries", self.size)
