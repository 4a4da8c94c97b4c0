"""Checkpoints: a log's origin, size and root as an Ed25519 note (C2SP signed-note, tlog-checkpoint)."""

import base64
import binascii
import hashlib
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

from nacl.exceptions import CryptoError
from nacl.signing import SigningKey, VerifyKey

from cortex.base import limits
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.errors import Corrupt, Invalid

SEED_BYTES = 32

# The key type is the byte before the public key in a signed-note verifier key. A log key signs the text of a note. A
# witness key signs a timestamp and the text (tlog-cosignature).
LOG = 1
WITNESS = 4
_ML_DSA = b"\x06"

_PUBLIC_BYTES = 32
_SIGNATURE_BYTES = 64
_ROOT_BYTES = 32
_KEY_ID_BYTES = 4

_CONTROL = compile_lazily("[\x00-\x09\x0b-\x1f\x7f-\x9f]")
_KEY_NAME_PATTERN = "[^\\s+\x00-\x1f\x7f-\x9f\ud800-\udfff]+"
_KEY_NAME = compile_lazily(_KEY_NAME_PATTERN)
# Extension lines may follow the root. The signature covers them, but Cortex ignores them.
_BODY = compile_lazily("([^\n]+)\n(0|[1-9][0-9]{0,15})\n([A-Za-z0-9+/=]+)\n(?:[^\n]+\n)*")
_SIGNATURE = compile_lazily(f"— ({_KEY_NAME_PATTERN}) ([A-Za-z0-9+/=]+)")
_VKEY = compile_lazily(f"({_KEY_NAME_PATTERN})\\+([0-9a-f]{{8}})\\+([A-Za-z0-9+/=]+)")

_hint = "use the text exactly as the log or the witness returned it"


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A log's statement of its size and Merkle root."""

    origin: str
    size: int
    root: bytes


@dataclass(frozen=True, slots=True)
class Signature:
    """One signature line of a note."""

    name: str
    key_id: bytes
    signature: bytes


@dataclass(frozen=True, slots=True)
class Key:
    """A named public key, which identifies a signer. `kind` is LOG or WITNESS."""

    name: str
    public: bytes
    kind: int = LOG

    @property
    def key_id(self) -> bytes:
        return hashlib.sha256(self.name.encode() + b"\n" + self._typed).digest()[:_KEY_ID_BYTES]

    @property
    def _typed(self) -> bytes:
        return bytes([self.kind]) + self.public

    @property
    def vkey(self) -> str:
        return f"{self.name}+{self.key_id.hex()}+{encode_base64(self._typed)}"


@dataclass(frozen=True)
class Signer:
    """A name and the seed of its Ed25519 key. The name of a log's key is the log's origin."""

    name: str
    seed: bytes

    def __post_init__(self) -> None:
        if _KEY_NAME().fullmatch(self.name) is None:
            raise Invalid(
                f"invalid key name {ascii(self.name)[:80]}", "remove spaces, plus signs and control characters"
            )
        if len(self.seed) != SEED_BYTES:
            raise Invalid(f"invalid seed length: {len(self.seed)} bytes", f"pass {SEED_BYTES} bytes")

    def __repr__(self) -> str:
        return f"Signer({self.name!r})"

    @cached_property
    def signing_key(self) -> SigningKey:
        """The expanded key. Deriving it costs as much as a signature."""
        return SigningKey(self.seed)

    @property
    def key(self) -> Key:
        return Key(self.name, bytes(self.signing_key.verify_key))

    @cached_property
    def vkey(self) -> str:
        return self.key.vkey


def parse_vkey(vkey: str, kind: int = LOG) -> Key:
    """Parse `<name>+<hex key id>+<base64>`. Raises Invalid unless it is an Ed25519 key of this kind."""
    matched = _VKEY().fullmatch(vkey)
    if matched is None:
        raise Invalid(f"invalid verifier key {ascii(vkey)[:80]}", "use the form <name>+<key id>+<base64>")
    name, key_id, encoded = matched.groups()
    try:
        raw = decode_base64(encoded)
        key = Key(name, raw[1:], kind)
        computed_id = key.key_id.hex()
    except Corrupt:
        raise Invalid(f"invalid verifier key {ascii(vkey)[:80]}", "its base64 is damaged; copy it again") from None
    if raw[:1] == _ML_DSA:
        raise Invalid(
            f"the key of {name} is an ML-DSA-44 key, whose signatures Cortex cannot check yet",
            "ask its operator for an Ed25519 key",
        )
    if raw[:1] != bytes([kind]) or len(key.public) != _PUBLIC_BYTES:
        role = "witness" if kind == WITNESS else "log"
        raise Invalid(f"the key of {name} is not an Ed25519 {role} key", f"pass a key of type {kind}")
    if computed_id != key_id:
        raise Invalid(f"the key of {name} has the id {computed_id}, not {key_id}", "copy the whole verifier key again")
    return key


def format_body(checkpoint: Checkpoint) -> str:
    return f"{checkpoint.origin}\n{checkpoint.size}\n{encode_base64(checkpoint.root)}\n"


def sign(checkpoint: Checkpoint, signer: Signer) -> str:
    text = format_body(checkpoint)
    try:
        well_formed = _parse_body(text) == checkpoint
    except Corrupt as error:
        raise Invalid(error.message, "sign an origin of one line, a size and a root of 32 bytes") from None
    if not well_formed:
        raise Invalid("the origin contains a line break", "sign an origin of one line")
    return sign_text(text, signer)


def sign_text(text: str, signer: Signer) -> str:
    signature = signer.signing_key.sign(text.encode()).signature
    return f"{text}\n— {signer.name} {encode_base64(signer.key.key_id + signature)}\n"


def parse(note: str) -> tuple[Checkpoint, tuple[Signature, ...]]:
    """Split a note into its checkpoint and signatures without verifying them. Raises Corrupt if malformed."""
    text, signatures = split_note(note)
    return _parse_body(text), signatures


def verify(note: str, vkeys: Iterable[str], threshold: int = 1, origin: str | None = None) -> Checkpoint:
    """Return the note's checkpoint if `threshold` distinct keys of `vkeys` signed it. Otherwise raise Corrupt.

    Signatures by unknown keys are ignored, but an invalid signature by a known key is an error. If `origin` is set, a
    checkpoint of any other log is an error too.
    """
    checkpoint = _parse_body(verify_text(note, vkeys, threshold))
    if origin is not None and checkpoint.origin != origin:
        raise Corrupt(
            f"the checkpoint belongs to {checkpoint.origin}, not to {origin}", "pass a checkpoint of this log"
        )
    return checkpoint


def verify_text(note: str, vkeys: Iterable[str], threshold: int = 1) -> str:
    """Return the note's text if `threshold` distinct keys of `vkeys` signed it. Otherwise raise Corrupt."""
    if threshold < 1:
        raise Invalid(f"invalid signature threshold: {threshold}", "require at least one signature")
    keys = [parse_vkey(vkey) for vkey in vkeys]
    text, signatures = split_note(note)
    signed = text.encode()
    # Count public keys rather than names. Otherwise one key under two names could form a quorum.
    good: set[bytes] = set()
    for line in signatures:
        for key in keys:
            if (key.name, key.key_id) == (line.name, line.key_id):
                verify_signature(key, signed, line.signature)
                good.add(key.public)
    if len(good) < threshold:
        raise Corrupt(
            f"too few signatures by known keys: {len(good)} of {threshold}",
            "pass the log's keys, or a note that they signed",
        )
    return text


def split_note(note: str) -> tuple[str, tuple[Signature, ...]]:
    """Split a note into its text (with the final newline) and its signatures. Raises Corrupt if malformed."""
    _check_characters(note)
    # The text may contain blank lines, so the last blank line is the separator.
    text, blank, lines = note.rpartition("\n\n")
    if not text or not blank or not lines.endswith("\n"):
        raise Corrupt("malformed note: expected a text, a blank line, and signatures that end in a newline", _hint)
    signatures = tuple(parse_signature(line) for line in lines[:-1].split("\n"))
    if len(signatures) > limits.NOTE_SIGNATURES_MAX:
        raise Corrupt(
            f"the note has too many signatures: {len(signatures)}", f"the limit is {limits.NOTE_SIGNATURES_MAX}"
        )
    return text + "\n", signatures


def encode_base64(raw: bytes) -> str:
    return base64.b64encode(raw).decode("ascii")


def decode_base64(text: str) -> bytes:
    """Decode base64. Raises Corrupt unless the text is the canonical encoding."""
    try:
        raw = base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        raise Corrupt(f"{ascii(text)[:80]} is not base64", _hint) from None
    if encode_base64(raw) != text:
        raise Corrupt(f"{ascii(text)[:80]} is not canonical base64", _hint)
    return raw


def _check_characters(note: str) -> None:
    try:
        size = len(note.encode())
    except UnicodeEncodeError:
        raise Corrupt("the note contains a lone surrogate", _hint) from None
    if size > limits.NOTE_BYTES_MAX:
        raise Corrupt(f"the note is too large: {size} bytes", f"the limit is {limits.NOTE_BYTES_MAX}")
    control = _CONTROL().search(note)
    if control is not None:
        raise Corrupt(f"the note contains the control character U+{ord(control[0]):04X}", _hint)


def parse_signature(line: str) -> Signature:
    matched = _SIGNATURE().fullmatch(line)
    if matched is None:
        raise Corrupt(f"malformed signature line {ascii(line)[:80]}", _hint)
    raw = decode_base64(matched[2])
    if len(raw) <= _KEY_ID_BYTES:
        raise Corrupt(f"the signature by {matched[1]} is too short: {len(raw)} bytes", _hint)
    return Signature(matched[1], raw[:_KEY_ID_BYTES], raw[_KEY_ID_BYTES:])


def _parse_body(text: str) -> Checkpoint:
    matched = _BODY().fullmatch(text)
    if matched is None:
        raise Corrupt("malformed checkpoint: expected an origin, a size and a root", _hint)
    _check_characters(matched[1])
    size = int(matched[2])
    root = decode_base64(matched[3])
    if size > limits.SEQ_MAX or len(root) != _ROOT_BYTES:
        raise Corrupt(f"malformed checkpoint: size {size}, root of {len(root)} bytes", _hint)
    return Checkpoint(matched[1], size, root)


def verify_signature(key: Key, signed: bytes, signature: bytes) -> None:
    if len(signature) != _SIGNATURE_BYTES:
        raise Corrupt(f"the signature by {key.name} has the wrong length: {len(signature)} bytes", _hint)
    try:
        VerifyKey(key.public).verify(signed, signature)
    except CryptoError:
        raise Corrupt(f"invalid signature by {key.name}", "do not trust this note") from None
