"""An agent's receipt for a vote that it signed, and the log's promise to keep that vote."""

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from cortex.base import limits
from cortex.errors import Corrupt, Invalid
from cortex.ledger import checkpoint as notes
from cortex.ledger.checkpoint import Signer
from cortex.trust.votes import events

_Sig = Annotated[str, Meta(pattern=r"\A[0-9a-f]{128}\Z")]
_Idx = Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]
_Salt = Annotated[str, Meta(pattern=rf"\A{events.SALT}\Z")]
_Reason = Annotated[str, Meta(min_length=1, max_length=limits.REASON_BYTES_MAX)]

_HASH_BYTES = 32
_TEXT = re.compile("cortex-promise/v1\n([!-~]{1,256})\n(0|[1-9][0-9]{0,15})\n([A-Za-z0-9+/]{43}=)\n")

_hint = "use the promise exactly as the log returned it"


class _BallotLeaf(Struct):
    event: dict[str, str | int | None]
    idx: int
    sigs: list[str]


_leaves = msgspec.json.Decoder(_BallotLeaf)


class AgentReceipt(Struct, frozen=True, forbid_unknown_fields=True):
    """A signed ballot, its entry in the log, and the log's promise or proof of that entry.

    The ballot has only a salted digest of its reason, so `reason` and `salt` are needed to resubmit it completely.
    """

    ballot: dict[str, str | int | None]
    sig: _Sig
    idx: _Idx
    leaf: str
    promise: str | None = None
    proof: str | None = None
    reason: _Reason | UnsetType = UNSET
    salt: _Salt | UnsetType = UNSET

    def __post_init__(self) -> None:
        ballot_id = self.ballot.get("id")
        if not isinstance(ballot_id, str) or not 0 < len(ballot_id) <= limits.NAME_CHARS_MAX:
            raise ValueError("the ballot has no valid id")

    @property
    def id(self) -> str:
        return str(self.ballot["id"])

    @property
    def key(self) -> str:
        """A hash that identifies the ballot. The id is not enough, since a vote may be recast after a restore."""
        return hashlib.sha256(msgspec.json.encode(self.ballot, order="sorted")).hexdigest()

    @property
    def is_of_its_leaf(self) -> bool:
        try:
            decoded = _leaves.decode(self.leaf)
        except msgspec.DecodeError, RecursionError:
            return False
        return (decoded.event, decoded.idx) == (self.ballot, self.idx)

    @classmethod
    def from_leaf(cls, leaf: bytes, promise: str | None = None, proof: str | None = None) -> AgentReceipt:
        decoded = _leaves.decode(leaf)
        text = leaf.decode()
        return cls(ballot=decoded.event, sig=decoded.sigs[0], idx=decoded.idx, leaf=text, promise=promise, proof=proof)

    def merge_earlier(self, before: AgentReceipt) -> AgentReceipt:
        """Fill in gaps from an earlier receipt of the same ballot.

        The reason is always carried over, but the promise and proof only if the entry is the same.
        """
        later = msgspec.structs.replace(
            self,
            reason=before.reason if self.reason is UNSET else self.reason,
            salt=before.salt if self.salt is UNSET else self.salt,
        )
        if (before.sig, before.idx, before.leaf) != (self.sig, self.idx, self.leaf):
            return later
        return msgspec.structs.replace(
            later,
            promise=before.promise if self.promise is None else self.promise,
            proof=before.proof if self.proof is None else self.proof,
        )

    def has_reason_for(self, fact: str) -> bool:
        return self.ballot.get("fact") == fact and self.reason is not UNSET

    def without_reason(self, fact: str) -> AgentReceipt:
        return msgspec.structs.replace(self, reason=UNSET, salt=UNSET) if self.has_reason_for(fact) else self

    def with_reason(self, reason: str | None, salt: bytes | None) -> AgentReceipt:
        if reason is None or salt is None:
            return self
        return msgspec.structs.replace(self, reason=reason, salt=salt.hex())


# Inclusion promises. Before a checkpoint covers a leaf, the log signs a promise to keep it at its index.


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
