"""Cosignatures, by which a witness states when it saw a checkpoint (C2SP tlog-cosignature, Ed25519 v1)."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from nacl.signing import SigningKey

from cortex.base import limits
from cortex.errors import Corrupt, Invalid
from cortex.ledger import checkpoint as checkpoints
from cortex.ledger.checkpoint import WITNESS, Key, Signature, Signer

_TIME_BYTES = 8
_TIME_MAX = (1 << 63) - 1
_NEWLINES = re.compile("[\r\n]")


@dataclass(frozen=True, slots=True)
class WitnessSigner:
    """A witness's name and the seed of its Ed25519 key.

    The signed message does not include the name, so a key must not be used under two names.
    """

    name: str
    seed: bytes = field(repr=False)

    def __post_init__(self) -> None:
        Signer(self.name, self.seed)  # validates the name and the seed

    @property
    def key(self) -> Key:
        return Key(self.name, bytes(SigningKey(self.seed).verify_key), WITNESS)

    @property
    def vkey(self) -> str:
        return self.key.vkey


def parse_witness_vkey(text: str) -> Key:
    return checkpoints.parse_vkey(text, WITNESS)


def cosign(note: str, signer: WitnessSigner, at_seconds: int) -> str:
    """Return a signature line, with its newline. It attests that `signer` saw this checkpoint at `at_seconds`.

    Only the note's syntax is validated. The caller must check the log's signature and consistency first.
    """
    if not 0 <= at_seconds <= _TIME_MAX:
        raise Invalid(f"invalid cosignature time: {at_seconds}", "pass seconds since 1970")
    checkpoints.parse(note)
    text, _ = checkpoints.split_note(note)
    signature = SigningKey(signer.seed).sign(_build_message(text, at_seconds)).signature
    raw = signer.key.key_id + at_seconds.to_bytes(_TIME_BYTES, "big") + signature
    return f"— {signer.name} {checkpoints.encode_base64(raw)}\n"


def find_cosignature_time(note: str, vkey: str) -> int | None:
    """Return the earliest time at which the witness cosigned the note, in seconds since 1970, or None.

    Raises Corrupt if any of the witness's signatures is invalid.
    """
    key = parse_witness_vkey(vkey)
    checkpoints.parse(note)
    text, signatures = checkpoints.split_note(note)
    times = [_verify_line(text, line, key) for line in signatures if (line.name, line.key_id) == (key.name, key.key_id)]
    return min(times, default=None)


def verify_cosignature(note: str, vkey: str) -> int:
    at = find_cosignature_time(note, vkey)
    if at is None:
        raise Corrupt(
            f"the note has no cosignature by {parse_witness_vkey(vkey).name}",
            "ask the witness for one, or pass its current key",
        )
    return at


def add_lines(note: str, lines: Iterable[str]) -> str:
    """Add signature lines to a note without verifying them. Raises Corrupt for a malformed line.

    The lines may lack their newline. Only the first line of each key is kept, since an earlier time proves more.
    """
    _, signatures = checkpoints.split_note(note)
    seen = {(line.name, line.key_id) for line in signatures}
    added = []
    for raw_line in lines:
        line = raw_line.removesuffix("\n")
        if _NEWLINES.search(line):
            raise Corrupt(f"expected a single signature line, got {ascii(raw_line)[:80]}", "pass one line at a time")
        signature = checkpoints.parse_signature(line)
        if (signature.name, signature.key_id) not in seen:
            seen.add((signature.name, signature.key_id))
            added.append(f"{line}\n")
        if len(added) > limits.NOTE_SIGNATURES_MAX:
            break  # the check below refuses the note
    extended = note + "".join(added)
    checkpoints.split_note(extended)
    return extended


def _verify_line(text: str, line: Signature, key: Key) -> int:
    at = int.from_bytes(line.signature[:_TIME_BYTES], "big")
    if at > _TIME_MAX:
        raise Corrupt(f"the cosignature by {key.name} has an invalid time: {at}", "do not trust this note")
    checkpoints.verify_signature(key, _build_message(text, at), line.signature[_TIME_BYTES:])
    return at


def _build_message(text: str, at_seconds: int) -> bytes:
    return f"cosignature/v1\ntime {at_seconds}\n{text}".encode()
