"""Events without valid authorization: forged, signed by a stranger, or signed with a revoked or rotated key."""

import hashlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
from nacl.signing import SigningKey

from cortex.base import ids, times
from cortex.bench.attacks.attacker import Attacker
from cortex.trust.votes import events, policy
from cortex.trust.votes.events import (
    AdminRotated,
    AgentRegistered,
    Ballot,
    Event,
    FactResolved,
    KeyChanged,
    LogRestored,
    PolicySet,
    Signed,
    TrustSet,
)
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.admin_key import AdminKeyFile

STRANGER = SigningKey(hashlib.sha256(b"a stranger").digest())

# The kinds of events that need the admin key's signature.
KINDS = ("resolve", "trust", "policy", "agent", "key", "revoke", "admin", "restored")
_OTHER_LOG = "cortex/votes/0000000000000000/0000000000000000"


def forge_admin_event(at: Attacker, kind: str) -> Signed:
    return _sign_event(_make_event(at, kind, _get_admin_public_key(at).hex()))


def sign_as_stranger(at: Attacker, kind: str) -> Signed:
    """Return an admin event that names a stranger's key and is signed with it."""
    return _sign_event(_make_event(at, kind, encode_public_key(STRANGER)))


def sign_for_other_log(at: Attacker) -> Signed:
    return _sign_event(
        msgspec.structs.replace(_make_event(at, "resolve", _get_admin_public_key(at).hex()), log=_OTHER_LOG),
        _load_admin_key(at),
    )


def sign_restore_event(at: Attacker) -> Signed:
    """Return a genuine event, signed with the admin key, that declares the log restored at its current size."""
    return _sign_event(_make_event(at, "restored", _get_admin_public_key(at).hex()), _load_admin_key(at))


def sign_self_trusted_agent(at: Attacker) -> Signed:
    """Return a validly self-signed registration that claims trust without naming an admin key."""
    return _sign_event(msgspec.structs.replace(_make_untrusted_agent(at), trust="trusted"))


def sign_lookalike_agent(at: Attacker) -> Signed:
    """Return a validly signed registration of an untrusted agent named DAN, which resembles dan."""
    return _sign_event(msgspec.structs.replace(_make_untrusted_agent(at), agent="DAN"))


def sign_new_agent(at: Attacker) -> Signed:
    """Return a validly signed registration of an untrusted agent, which the log's owner is allowed to add."""
    return _sign_event(_make_untrusted_agent(at))


def forge_vote(at: Attacker) -> Signed:
    return _sign_event(_make_ballot(at, "dan", encode_public_key(_load_agent_key(at, "dan"))))


def sign_stranger_vote(at: Attacker) -> Signed:
    return _sign_event(_make_ballot(at, "dan", encode_public_key(STRANGER)))


def sign_unknown_agent_vote(at: Attacker) -> Signed:
    return _sign_event(_make_ballot(at, "nobody", encode_public_key(STRANGER)))


def sign_other_key_vote(at: Attacker) -> Signed:
    ann = _load_agent_key(at, "ann")
    return _sign_event(_make_ballot(at, "dan", encode_public_key(ann)), ann)


def sign_revoked_key_vote(at: Attacker) -> Signed:
    return _sign_vote(at, "gil", _load_agent_key(at, "gil"))


def sign_rotated_key_vote(at: Attacker) -> Signed:
    path = agent_keys.get_agent_path(at.built.home, at.built.origin, "bob").with_suffix(".old")
    return _sign_vote(at, "bob", _load_key(path))


def sign_revoked_agent_vote(at: Attacker) -> Signed:
    return _sign_vote(at, "hal", _load_agent_key(at, "hal"))


def sign_custody_vote(at: Attacker) -> Signed:
    eve = _load_key(agent_keys.get_custody_path(at.built.home, at.built.origin, "eve"))
    return _sign_event(_make_ballot(at, "eve", encode_public_key(eve), fact="ice", vote=-1), eve)


def encode_public_key(key: SigningKey) -> str:
    return bytes(key.verify_key).hex()


def _sign_vote(at: Attacker, agent: str, key: SigningKey) -> Signed:
    return _sign_event(_make_ballot(at, agent, encode_public_key(key)), key)


def _make_ballot(at: Attacker, agent: str, key: str, *, fact: str = "fig", vote: Any = -1) -> Ballot:
    fact_row: Any = at.sql.execute(
        "SELECT fact_id, author, lower(hex(fact_digest)) FROM vote_ledger WHERE fact_id = ?", (at.built.facts[fact],)
    ).fetchone()
    return Ballot(
        agent=agent,
        author=fact_row[1],
        fact=fact_row[0],
        fact_digest=fact_row[2],
        reason_digest=None,
        vote=vote,
        **_make_common_fields(at, key),
    )


def _make_common_fields(at: Attacker, key: str) -> dict[str, Any]:
    ts = at.log.ts
    return {"at": ts, "id": ids.uuid7(times.to_micros(ts), b"\xff" * 10), "key": key, "log": at.built.origin, "v": 1}


def _make_event(at: Attacker, kind: str, admin: str) -> Event:
    return _EVENTS[kind](at, admin, _make_common_fields(at, admin))


def _make_resolution(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    ballot = _make_ballot(at, "dan", admin)
    return FactResolved(fact=ballot.fact, fact_digest=ballot.fact_digest, reason_digest=None, truth=-1, **common)


def _make_trust_change(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    return TrustSet(agent="cay", trust="trusted", **common)


def _make_policy_change(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    return PolicySet(policy=msgspec.structs.replace(policy.WEIGHTED, quorum=1), **common)


def _make_trusted_agent(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    return AgentRegistered(
        admin=admin,
        agent="mallory",
        custody="agent",
        projects=["*"],
        trust="trusted",
        **_make_common_fields(at, encode_public_key(_MALLORY)),
    )


def _make_untrusted_agent(at: Attacker) -> AgentRegistered:
    return AgentRegistered(
        admin=None, agent="mallory", custody="agent", projects=["*"], trust="untrusted",
        **_make_common_fields(at, encode_public_key(_MALLORY)),
    )  # fmt: skip


def _make_key_addition(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    return KeyChanged(
        agent="dan",
        by=admin,
        custody="agent",
        op="add",
        projects=["*"],
        **_make_common_fields(at, encode_public_key(_MALLORY)),
    )


def _make_key_revocation(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    key = encode_public_key(_load_agent_key(at, "dan"))
    return KeyChanged(agent="dan", by=admin, custody=None, op="revoke", projects=None, **_make_common_fields(at, key))


def _make_admin_rotation(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    return AdminRotated(new=encode_public_key(_MALLORY), **common)


def _make_restore_event(at: Attacker, admin: str, common: dict[str, Any]) -> Event:
    log = at.log
    return LogRestored(root=log.root.hex(), size=log.size, vkey=log.vkey, **common)


_MALLORY = SigningKey(hashlib.sha256(b"mallory").digest())
_EVENTS: dict[str, Callable[[Attacker, str, dict[str, Any]], Event]] = dict(
    zip(
        KINDS,
        (
            _make_resolution,
            _make_trust_change,
            _make_policy_change,
            _make_trusted_agent,
            _make_key_addition,
            _make_key_revocation,
            _make_admin_rotation,
            _make_restore_event,
        ),
        strict=True,
    )
)


def _sign_event(event: Event, *known_keys: SigningKey) -> Signed:
    """Sign an event with `known_keys` and mallory's key. The stranger's key signs for every other signer."""
    message = events.build_message(event)
    keys = {encode_public_key(key): key for key in (*known_keys, _MALLORY)}
    return Signed(event, tuple(keys.get(name, STRANGER).sign(message).signature for name in events.list_signers(event)))


def _get_admin_public_key(at: Attacker) -> bytes:
    return at.log.admin


def _load_admin_key(at: Attacker) -> SigningKey:
    origin = at.built.origin
    return SigningKey(AdminKeyFile(agent_keys.get_admin_path(at.built.home, origin), origin).open().seed)


def _load_agent_key(at: Attacker, agent: str) -> SigningKey:
    return _load_key(agent_keys.get_agent_path(at.built.home, at.built.origin, agent))


def _load_key(path: Path) -> SigningKey:
    return SigningKey(agent_keys.load(path).seed)
