"""Inclusion promises. Before a checkpoint covers a leaf, the log signs a promise to keep it at its index."""

import re
from collections.abc import Iterable
from dataclasses import dataclass

from cortex.base import limits
from cortex.errors import Corrupt, Invalid
from cortex.ledger import checkpoint as notes
from cortex.ledger.checkpoint import Signer

_HASH_BYTES = 32
_TEXT = re.compile("cortex-promise/v1\n([!-~]{1,256})\n(0|[1-9][0-9]{0,15})\n([A-Za-z0-9+/]{43}=)\n")

_hint = "use the promise exactly as the log returned it"


@dataclass(frozen=True, slots=True)
class Promise:
    """A promise that every checkpoint larger than `idx` contains the leaf with this hash at that index."""

    origin: str
    idx: int
    leaf_hash: bytes


def sign(origin: str, idx: int, leaf_hash: bytes, signer: Signer) -> str:
    promise = Promise(origin, idx, leaf_hash)
    text = _format_body(promise)
    try:
        well_formed = _parse_body(text) == promise
    except Corrupt as error:
        raise Invalid(error.message, "pass a valid origin, an index and a hash of 32 bytes") from None
    assert well_formed, "a promise must parse back to the same values"
    return notes.sign_text(text, signer)


def parse(note: str) -> Promise:
    """Parse a promise without verifying it. Raises Corrupt unless it has the form that `sign` writes."""
    text, _ = notes.split_note(note)
    return _parse_body(text)


def verify(note: str, vkeys: Iterable[str], origin: str | None = None) -> Promise:
    """Return the promise. Raises Corrupt unless one of `vkeys` signed it and it matches `origin`, if given."""
    promise = _parse_body(notes.verify_text(note, vkeys))
    if origin is not None and promise.origin != origin:
        raise Corrupt(f"the promise belongs to {promise.origin}, not to {origin}", "pass a promise of this log")
    return promise


def _format_body(promise: Promise) -> str:
    return f"cortex-promise/v1\n{promise.origin}\n{promise.idx}\n{notes.encode_base64(promise.leaf_hash)}\n"


def _parse_body(text: str) -> Promise:
    matched = _TEXT.fullmatch(text)
    if matched is None:
        raise Corrupt("malformed promise: expected an origin, an index and a leaf hash", _hint)
    idx = int(matched[2])
    leaf_hash = notes.decode_base64(matched[3])
    if idx > limits.SEQ_MAX or len(leaf_hash) != _HASH_BYTES:
        raise Corrupt(f"malformed promise: leaf {idx}, hash of {len(leaf_hash)} bytes", _hint)
    return Promise(matched[1], idx, leaf_hash)
