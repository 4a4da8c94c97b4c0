"""The events of the vote ledger: their fields, canonical encoding and required signers. This module does no I/O.

Each Struct declares its fields in canonical order (RFC 8785), so encoding it yields the canonical bytes.
trust/DESIGN.md explains the fields.
"""

import hmac
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct
from nacl.bindings import crypto_sign_open
from nacl.exceptions import CryptoError

from cortex.base import limits, times
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.errors import BadSignature, Invalid, describe_invalid
from cortex.settings.value_types import AGENT_PATTERN
from cortex.trust.votes.policy import Level, Policy

VERSION: Literal[1] = 1
SIGNATURE_BYTES = 64
BALLOT_PREFIX = b"cortex-ballot/v1\n"
EVENT_PREFIX = b"cortex-event/v1\n"
REASON_PREFIX = b"cortex-reason/v1\n"

_FREE = r"[^\x00-\x1f\x7f-\x9f]"

# The patterns of an event id, and of a reason's salt in hex.
UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
SALT = r"(?:[0-9a-f]{2}){16,64}"

Name = Annotated[str, Meta(pattern=rf"\A{AGENT_PATTERN}\Z")]
Hex = Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]
EventId = Annotated[str, Meta(pattern=rf"\A{UUID}\Z")]
_Time = Annotated[str, Meta(pattern=r"\A[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\.[0-9]{6}Z\Z")]
_Text = Annotated[str, Meta(pattern=rf"\A{_FREE}{{1,{limits.EVENT_TEXT_CHARS_MAX}}}\Z")]
_Globs = Annotated[
    list[Annotated[str, Meta(pattern=rf"\A{_FREE}{{1,{limits.NAME_CHARS_MAX}}}\Z")]],
    Meta(min_length=1, max_length=limits.KEY_PROJECTS_MAX),
]
_One = Literal[1]
Custody = Literal["agent", "server"]


class Genesis(Struct, frozen=True, forbid_unknown_fields=True):
    at: _Time
    id: EventId
    key: Hex
    log: _Text
    policy: Policy
    v: _One
    vkey: _Text


class AgentRegistered(Struct, frozen=True, forbid_unknown_fields=True):
    admin: Hex | None
    agent: Name
    at: _Time
    custody: Custody
    id: EventId
    key: Hex
    log: _Text
    projects: _Globs
    trust: Level
    v: _One


class KeyChanged(Struct, frozen=True, forbid_unknown_fields=True):
    agent: Name
    at: _Time
    by: Hex
    custody: Custody | None
    id: EventId
    key: Hex
    log: _Text
    op: Literal["add", "rotate", "revoke"]
    projects: _Globs | None
    v: _One


class TrustSet(Struct, frozen=True, forbid_unknown_fields=True):
    agent: Name
    at: _Time
    id: EventId
    key: Hex
    log: _Text
    trust: Literal["untrusted", "standard", "trusted", "revoked"]
    v: _One


class AdminRotated(Struct, frozen=True, forbid_unknown_fields=True):
    at: _Time
    id: EventId
    key: Hex
    log: _Text
    new: Hex
    v: _One


class PolicySet(Struct, frozen=True, forbid_unknown_fields=True):
    at: _Time
    id: EventId
    key: Hex
    log: _Text
    policy: Policy
    v: _One


class FactResolved(Struct, frozen=True, forbid_unknown_fields=True):
    at: _Time
    fact: EventId
    fact_digest: Hex
    id: EventId
    key: Hex
    log: _Text
    reason_digest: Hex | None
    truth: Literal[-1, 0, 1]
    v: _One


class LogRestored(Struct, frozen=True, forbid_unknown_fields=True):
    at: _Time
    id: EventId
    key: Hex
    log: _Text
    root: Hex
    size: Annotated[int, Meta(ge=1, le=limits.SEQ_MAX)]
    v: _One
    vkey: _Text


class Ballot(Struct, frozen=True, forbid_unknown_fields=True):
    """A vote as its agent signs it."""

    agent: Name
    at: _Time
    author: _Text
    fact: EventId
    fact_digest: Hex
    id: EventId
    key: Hex
    log: _Text
    reason_digest: Hex | None
    v: _One
    vote: Literal[-1, 0, 1]


Event = (
    Genesis | AgentRegistered | KeyChanged | TrustSet | AdminRotated | PolicySet | FactResolved | LogRestored | Ballot
)
Kind = Literal["genesis", "agent", "key", "trust", "admin", "policy", "resolve", "restored", "vote"]

KINDS: dict[Kind, type[Event]] = {
    "genesis": Genesis,
    "agent": AgentRegistered,
    "key": KeyChanged,
    "trust": TrustSet,
    "admin": AdminRotated,
    "policy": PolicySet,
    "resolve": FactResolved,
    "restored": LogRestored,
    "vote": Ballot,
}
_KIND_OF: dict[type, Kind] = {struct: kind for kind, struct in KINDS.items()}
_DECODERS = {kind: msgspec.json.Decoder(struct) for kind, struct in KINDS.items()}

encode = msgspec.json.Encoder().encode


class Signed(Struct, frozen=True):
    """An event with its signatures, in the order that its kind requires."""

    event: Event
    sigs: tuple[bytes, ...]

    @property
    def kind(self) -> Kind:
        return _KIND_OF[type(self.event)]


def get_kind(event: Event) -> Kind:
    return _KIND_OF[type(event)]


def decode(kind: str, encoded: bytes) -> Event:
    decoder = _DECODERS.get(kind)  # type: ignore[call-overload]
    if decoder is None:
        raise Invalid(f"unknown event kind {kind[:40]!r}", f"known: {', '.join(KINDS)}")
    try:
        event: Event = decoder.decode(encoded)
        times.parse(event.at)
    except (msgspec.DecodeError, UnicodeDecodeError, ValueError, RecursionError) as error:
        raise Invalid(f"malformed event of kind {kind} ({describe_invalid(error)})", _HINT) from None
    check(event)
    if encode(event) != encoded:
        raise Invalid(f"the event of kind {kind} is not in canonical form", _HINT)
    return event


def check(event: Event) -> None:
    projects = event.projects if isinstance(event, AgentRegistered | KeyChanged) else None
    if projects is not None and projects != sorted(set(projects)):
        raise Invalid(f"the projects must be sorted and unique: {projects}", _HINT)
    if isinstance(event, KeyChanged):
        is_revocation = event.op == "revoke"
        if is_revocation != (event.custody is None) or is_revocation != (event.projects is None):
            raise Invalid(
                f"custody and projects must be null exactly when a key is revoked (op {event.op!r}, custody "
                f"{event.custody})",
                _HINT,
            )
    if isinstance(event, AgentRegistered) and event.admin is None and event.trust != "untrusted":
        raise Invalid(f"the trust level {event.trust} requires the admin key", "register the agent as untrusted")
    _check_text(event)


_SURROGATE = compile_lazily("[\ud800-\udfff]")
_HINT = "see DESIGN.md in cortex.trust for the fields of each kind"


def _check_text(event: Event) -> None:
    text = event.author if isinstance(event, Ballot) else event.log
    if _SURROGATE().search(text):
        raise Invalid("the event contains a lone surrogate", "pass valid Unicode text")


def compute_reason_digest(salt: bytes, reason: str) -> bytes:
    """Return the HMAC-SHA-256 that ties a reason to its event. The salt prevents guessing the text from it."""
    return hmac.digest(salt, REASON_PREFIX + reason.encode(), "sha256")


def build_message(event: Event, encoded: bytes | None = None) -> bytes:
    encoded = encode(event) if encoded is None else encoded
    if isinstance(event, Ballot):
        return BALLOT_PREFIX + encoded
    return EVENT_PREFIX + get_kind(event).encode() + b"\n" + encoded


def list_signers(event: Event) -> tuple[str, ...]:
    """Return the public keys (hex) that must sign an event, in the order of its signatures."""
    match event:
        case AgentRegistered(admin=str() as admin):
            return (event.key, admin)
        case KeyChanged(op="revoke"):
            return (event.by,)
        case KeyChanged():
            return (event.by, event.key)
        case AdminRotated():
            return (event.key, event.new)
        case _:
            return (event.key,)


def verify(signed: Signed, encoded: bytes | None = None) -> None:
    """Raise BadSignature unless every signature is valid. The log decides whether those keys may sign."""
    expected_keys = list_signers(signed.event)
    if len(expected_keys) != len(signed.sigs):
        raise BadSignature(f"wrong number of signatures: expected {len(expected_keys)}, got {len(signed.sigs)}", _SIGN)
    payload = build_message(signed.event, encoded)
    for public, signature in zip(expected_keys, signed.sigs, strict=True):
        if not is_valid_signature(bytes.fromhex(public), payload, signature):
            raise BadSignature(f"invalid signature by {public[:16]}…", _SIGN)


_SIGN = "sign the prefix and the canonical bytes, as described in docs/reference/stored-formats.md"


def is_valid_signature(public: bytes, payload: bytes, signature: bytes) -> bool:
    if len(signature) != SIGNATURE_BYTES:
        return False
    try:
        crypto_sign_open(signature + payload, public)
    except CryptoError, ValueError:
        return False
    return True
