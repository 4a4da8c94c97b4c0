"""The Merkle tree of RFC 9162: hashes, roots, proofs and the compact range that makes appending O(log n)."""

import hashlib
from collections.abc import Callable, Iterable, Sequence

from cortex.errors import Corrupt, Invalid

HASH_BYTES = 32
EMPTY_ROOT = hashlib.sha256(b"").digest()

# A function from (level, index) to the hash of the complete subtree of 2^level leaves at that index.
Get = Callable[[int, int], bytes]
Node = tuple[int, int, bytes]

_sha256 = hashlib.sha256


def hash_leaf(data: bytes) -> bytes:
    return _sha256(b"\x00" + data).digest()


def hash_node(left: bytes, right: bytes) -> bytes:
    return _sha256(b"\x01" + left + right).digest()


def compute_root(hashes: Iterable[bytes]) -> bytes:
    level = list(hashes)
    if not level:
        return EMPTY_ROOT
    while len(level) > 1:
        # An odd last node moves up unchanged. Duplicating it would give two trees the same root (CVE-2012-2459).
        rest = level[-1:] if len(level) % 2 else []
        level = [hash_node(level[at], level[at + 1]) for at in range(0, len(level) - 1, 2)] + rest
    return level[0]


def compute_root_at(get: Get, size: int) -> bytes:
    range_ = list[bytes]()
    start = 0
    for level in reversed(range(size.bit_length())):
        if size >> level & 1:
            range_.append(get(level, start >> level))
            start += 1 << level
    return compute_range_root(range_, size)


def build_inclusion_proof(index: int, size: int, get: Get) -> list[bytes]:
    """Return the sibling hashes from leaf `index` up to the root of a tree of `size` (RFC 9162, 2.1.3.1)."""
    if not 0 <= index < size:
        raise Invalid(f"leaf {index} is outside a tree of size {size}", "pass an index below the size")
    proof = []
    start = 0
    end = size
    while end - start > 1:
        middle = _find_split(start, end)
        if index < middle:
            proof.append(_compute_subtree_root(middle, end, get))
            end = middle
        else:
            proof.append(_compute_subtree_root(start, middle, get))
            start = middle
    return proof[::-1]


def build_consistency_proof(size1: int, size2: int, get: Get) -> list[bytes]:
    """Return the proof that the tree of `size1` leaves is a prefix of the tree of `size2` (RFC 9162, 2.1.4.1)."""
    if not 0 < size1 <= size2:
        raise Invalid(
            f"cannot prove consistency from size {size1} to {size2}", "pass sizes with 0 < old size <= new size"
        )
    proof = []
    start = 0
    end = size2
    while end != size1:
        middle = _find_split(start, end)
        if size1 <= middle:
            proof.append(_compute_subtree_root(middle, end, get))
            end = middle
        else:
            proof.append(_compute_subtree_root(start, middle, get))
            start = middle
    if start > 0:
        proof.append(_compute_subtree_root(start, end, get))
    return proof[::-1]


def verify_inclusion(leaf: bytes, index: int, size: int, proof: Sequence[bytes], expected: bytes) -> None:
    """Raise Corrupt unless `proof` leads from the leaf hash to the root (RFC 9162, 2.1.3.2)."""
    if not 0 <= index < size:
        raise Corrupt(f"invalid proof: leaf {index} is outside a tree of size {size}", _hint)
    _check_hashes(leaf, expected, *proof)
    node = index
    last = size - 1
    computed = leaf
    for sibling in proof:
        if last == 0:
            raise Corrupt(f"a proof of {len(proof)} hashes is too long for a tree of size {size}", _hint)
        if node & 1 or node == last:
            computed = hash_node(sibling, computed)
            while not node & 1 and node:
                node = node >> 1
                last = last >> 1
        else:
            computed = hash_node(computed, sibling)
        node = node >> 1
        last = last >> 1
    if last != 0:
        raise Corrupt(f"a proof of {len(proof)} hashes is too short for a tree of size {size}", _hint)
    if computed != expected:
        raise Corrupt(f"the proof of leaf {index} does not lead to the root", _hint)


def verify_consistency(size1: int, size2: int, proof: Sequence[bytes], root1: bytes, root2: bytes) -> None:
    """Raise Corrupt unless the first tree is a prefix of the second (RFC 9162, 2.1.4.2)."""
    if not 0 < size1 <= size2:
        raise Corrupt(
            f"invalid sizes for a consistency proof: {size1} to {size2}",
            "pass sizes with 0 < old size <= new size; an empty tree needs no proof",
        )
    _check_hashes(root1, root2, *proof)
    if size1 == size2:
        if proof or root1 != root2:
            raise Corrupt(f"invalid proof: two trees of size {size1} must have the same root and an empty proof", _hint)
        return
    path = list(proof)
    if size1 & (size1 - 1) == 0:
        path.insert(0, root1)
    if not path:
        raise Corrupt(f"the consistency proof from size {size1} to {size2} is empty", _hint)
    computed1, computed2, last = _follow_consistency_path(path, size1 - 1, size2 - 1)
    if last != 0:
        raise Corrupt(f"a proof of {len(proof)} hashes is too short for a tree of size {size2}", _hint)
    if (computed1, computed2) != (root1, root2):
        raise Corrupt(f"the tree of size {size1} is not a prefix of the tree of size {size2}", _hint)


def append_to_range(range_: list[bytes], size: int, leaf: bytes) -> list[Node]:
    """Add a leaf hash to the compact range of `size` leaves, in place.

    Return (level, index, hash) for the leaf, then for each node that the leaf completes.
    """
    nodes = [(0, size, leaf)]
    level = 0
    while size & 1:
        leaf = _sha256(b"\x01" + range_.pop() + leaf).digest()
        level += 1
        size >>= 1
        nodes.append((level, size, leaf))
    range_.append(leaf)
    return nodes


def compute_range_root(range_: Sequence[bytes], size: int) -> bytes:
    _check_range(range_, size)
    if not range_:
        return EMPTY_ROOT
    subtree_root = range_[-1]
    for left in range_[-2::-1]:
        subtree_root = hash_node(left, subtree_root)
    return subtree_root


def encode_range(range_: Iterable[bytes]) -> bytes:
    return b"".join(range_)


def decode_range(stored: bytes, size: int) -> list[bytes]:
    range_ = [stored[at : at + HASH_BYTES] for at in range(0, len(stored), HASH_BYTES)]
    _check_range(range_, size)
    return range_


_hint = "request the proof again; if it still fails, the root does not belong to this log"


def _find_split(start: int, end: int) -> int:
    """Return the index at which a tree splits: after the largest power of two below its size."""
    return start + (1 << (end - start - 1).bit_length() - 1)


def _compute_subtree_root(start: int, end: int, get: Get) -> bytes:
    parts = []
    while start < end:
        level = (end - start).bit_length() - 1
        parts.append(get(level, start >> level))
        start += 1 << level
    subtree_root = parts.pop()
    while parts:
        subtree_root = hash_node(parts.pop(), subtree_root)
    return subtree_root


def _follow_consistency_path(path: Sequence[bytes], node: int, last: int) -> tuple[bytes, bytes, int]:
    """Return the old root, the new root, and the remaining last index, which is 0 if the path was long enough."""
    while node & 1:
        node = node >> 1
        last = last >> 1
    old_root = new_root = path[0]
    for sibling in path[1:]:
        if last == 0:
            raise Corrupt("a consistency proof is too long for its tree", _hint)
        if node & 1 or node == last:
            old_root = hash_node(sibling, old_root)
            new_root = hash_node(sibling, new_root)
            while not node & 1 and node:
                node = node >> 1
                last = last >> 1
        else:
            new_root = hash_node(new_root, sibling)
        node = node >> 1
        last = last >> 1
    return old_root, new_root, last


def _check_hashes(*hashes: bytes) -> None:
    for digest in hashes:
        if len(digest) != HASH_BYTES:
            raise Corrupt(f"invalid hash length: {len(digest)} bytes", _hint)


def _check_range(range_: Sequence[bytes], size: int) -> None:
    if size < 0 or len(range_) != size.bit_count() or any(len(digest) != HASH_BYTES for digest in range_):
        raise Corrupt(f"invalid compact range: {len(range_)} hashes for {size} leaves", "rebuild it from the leaves")
