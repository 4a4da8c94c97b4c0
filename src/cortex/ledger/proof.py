"""Inclusion proofs in the C2SP tlog-proof text format: a leaf's index, its Merkle path and a checkpoint."""

import re
from collections.abc import Iterable
from dataclasses import dataclass

from cortex.base import formats, limits
from cortex.errors import Corrupt
from cortex.ledger import checkpoint as checkpoints
from cortex.ledger import merkle
from cortex.ledger.checkpoint import Checkpoint
from cortex.ledger.stored_log import StoredLog

FORMAT = formats.PROOF_FORMAT
PROOF_EXTRA_BYTES_MAX = 4 << 10

_HEADER = "c2sp.org/tlog-proof@v1\n"
_PROOF = re.compile(
    "(?:extra ([A-Za-z0-9+/=]+)\n)?index (0|[1-9][0-9]{0,15})\n((?:[A-Za-z0-9+/]{43}=\n)*)\n(.+)", re.DOTALL
)
_TEXT_CHARS_MAX = limits.NOTE_BYTES_MAX + 2 * PROOF_EXTRA_BYTES_MAX + 64 * limits.PROOF_HASHES_MAX

_hint = "use the proof exactly as the log returned it"


@dataclass(frozen=True, slots=True)
class Proof:
    """A leaf's index, the sibling hashes from the leaf up, and the checkpoint note. `extra` is not authenticated."""

    index: int
    hashes: tuple[bytes, ...]
    note: str
    extra: bytes = b""


def encode(proof: Proof) -> str:
    extra = f"extra {checkpoints.encode_base64(proof.extra)}\n" if proof.extra else ""
    hashes = "".join(f"{checkpoints.encode_base64(sibling)}\n" for sibling in proof.hashes)
    return f"{_HEADER}{extra}index {proof.index}\n{hashes}\n{proof.note}"


def prove_inclusion(log: StoredLog, index: int, note: str) -> str:
    hashes = merkle.build_inclusion_proof(index, checkpoints.parse(note)[0].size, log.read_node)
    return encode(Proof(index, tuple(hashes), note))


def parse(text: str) -> Proof:
    """Parse a proof without verifying it. Raises Corrupt unless `encode` would produce the same text."""
    if len(text) > _TEXT_CHARS_MAX:
        raise Corrupt(f"the proof is too long: {len(text)} characters", f"the limit is {_TEXT_CHARS_MAX}")
    matched = _PROOF.fullmatch(text.removeprefix(_HEADER)) if text.startswith(_HEADER) else None
    if matched is None:
        raise Corrupt("the text is not a valid tlog-proof", f"a proof starts with the line {_HEADER.strip()}")
    extra, index, hashes, note = matched.groups()
    checkpoints.parse(note)
    proof = Proof(
        index=int(index),
        hashes=tuple(checkpoints.decode_base64(line) for line in hashes.splitlines()),
        note=note,
        extra=checkpoints.decode_base64(extra) if extra else b"",
    )
    if proof.index > limits.SEQ_MAX or len(proof.hashes) > limits.PROOF_HASHES_MAX:
        raise Corrupt(f"the proof exceeds the limits: {len(proof.hashes)} hashes for leaf {proof.index}", _hint)
    if len(proof.extra) > PROOF_EXTRA_BYTES_MAX:
        raise Corrupt(
            f"the proof has too much extra data: {len(proof.extra)} bytes", f"the limit is {PROOF_EXTRA_BYTES_MAX}"
        )
    return proof


def verify(
    text: str, leaf_hash: bytes, vkeys: Iterable[str], threshold: int = 1, origin: str | None = None
) -> tuple[int, Checkpoint]:
    """Return the leaf's index and its checkpoint. Raises Corrupt for a bad proof, signature or origin."""
    proof = parse(text)
    checkpoint = checkpoints.verify(proof.note, vkeys, threshold, origin)
    merkle.verify_inclusion(leaf_hash, proof.index, checkpoint.size, proof.hashes, checkpoint.root)
    return proof.index, checkpoint
