"""Tracks which keys are valid at each point in the vote ledger. It replays the leaves and ignores `vote_key`."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from cortex.db.connect import Tx, query_integer
from cortex.errors import Corrupt, Invalid
from cortex.trust.votes import events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import (
    AdminRotated,
    AgentRegistered,
    Event,
    FactResolved,
    Genesis,
    KeyChanged,
    LogRestored,
    PolicySet,
    TrustSet,
)


@dataclass(slots=True)
class KeyHistory:
    """The keys seen so far. `owner` maps each to its agent (None for an admin key). `ended` ones are invalid."""

    admin: bytes = b""
    owner: dict[bytes, str | None] = field(default_factory=dict)
    ended: set[bytes] = field(default_factory=set)
    agents: set[str] = field(default_factory=set)
    # The lowercase agent names, since no two names may differ only in case.
    folded: set[str] = field(default_factory=set)
    revoked: set[str] = field(default_factory=set)

    def find_agent_key_fault(self, key: bytes, agent: str) -> str | None:
        if self.owner.get(key, agent) != agent or key not in self.owner:
            return f"the key {key.hex()[:16]}… does not belong to agent {agent}"
        if key in self.ended:
            return f"the key {key.hex()[:16]}… of agent {agent} was no longer valid"
        return None

    def find_admin_key_fault(self, key: str) -> str | None:
        return None if bytes.fromhex(key) == self.admin else f"{key[:16]}… was not the admin key at this entry"

    def find_new_key_fault(self, key: str) -> str | None:
        return f"the key {key[:16]}… was already used in this log" if bytes.fromhex(key) in self.owner else None

    def find_agent_fault(self, name: str) -> str | None:
        return None if name in self.agents else f"agent {name} was not registered at this entry"


def load_keys_at(tx: Tx, copy: Tx | None, origin: str, size: int) -> KeyHistory:
    """Return the keys after the first `size` leaves, which must already be verified.

    `copy` is a replay of a prefix of the same log. Only the leaves after that prefix are read from `tx`.
    """
    keys = KeyHistory()
    # A copy that is longer than `size` cannot tell which agents were revoked at that point.
    since = 0 if copy is None or (known := query_integer(copy, "SELECT size FROM vote_log")) > size else known
    if copy is not None and since:
        _load(copy, keys, size)
    rows: Any = tx.execute(
        f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger NOT INDEXED WHERE id > ? AND id <= ? AND kind <> 'vote'"
        " ORDER BY id",
        (since, size),
    )
    for row in rows if since < size else ():
        try:
            apply_event(keys, events.decode(row[1], logs.encode_row_event(row, origin)))
        except Corrupt, Invalid:
            continue  # a full verification reports faults in these leaves
    return keys


def _load(copy: Tx, keys: KeyHistory, size: int) -> None:
    for public, agent, until in copy.execute(
        "SELECT public, agent, until_idx FROM vote_key WHERE from_idx < ? ORDER BY from_idx", (size,)
    ):
        keys.owner[public] = agent
        if until is not None and until < size:
            keys.ended.add(public)
        elif agent is None:
            keys.admin = public
        if agent is not None:
            keys.agents.add(agent)
            keys.folded.add(agent.lower())
    keys.revoked |= {name for (name,) in copy.execute("SELECT name FROM vote_agent WHERE level = 'revoked'")}


def find_key_fault(keys: KeyHistory, event: Event) -> str | None:
    """Return why an event's keys may not sign it, or may not be added, at this point. Return None if they may."""
    return _RULES[type(event)](keys, event)


def _check_genesis(keys: KeyHistory, event: Genesis) -> str | None:
    return "the log already has a genesis event" if keys.owner else None


def _check_registration(keys: KeyHistory, event: AgentRegistered) -> str | None:
    if event.agent.lower() in keys.folded:
        return f"agent {event.agent} already exists, ignoring case"
    return keys.find_new_key_fault(event.key) or (
        None if event.admin is None else keys.find_admin_key_fault(event.admin)
    )


def _check_key_change(keys: KeyHistory, event: KeyChanged) -> str | None:
    unknown = keys.find_agent_fault(event.agent)
    if unknown is None and event.op != "revoke" and event.agent in keys.revoked:
        return f"agent {event.agent} was revoked"
    if unknown is not None:
        return unknown
    if event.op == "revoke":
        return keys.find_admin_key_fault(event.by) or keys.find_agent_key_fault(bytes.fromhex(event.key), event.agent)
    by = bytes.fromhex(event.by)
    fault = None if event.op == "add" and by == keys.admin else keys.find_agent_key_fault(by, event.agent)
    return fault or keys.find_new_key_fault(event.key)


def _check_trust_change(keys: KeyHistory, event: TrustSet) -> str | None:
    return keys.find_admin_key_fault(event.key) or keys.find_agent_fault(event.agent)


def _check_admin_rotation(keys: KeyHistory, event: AdminRotated) -> str | None:
    return keys.find_admin_key_fault(event.key) or keys.find_new_key_fault(event.new)


def _check_admin_signer(keys: KeyHistory, event: PolicySet | FactResolved | LogRestored) -> str | None:
    return keys.find_admin_key_fault(event.key)


_RULES: dict[type[Event], Callable[[KeyHistory, Any], str | None]] = {
    Genesis: _check_genesis,
    AgentRegistered: _check_registration,
    KeyChanged: _check_key_change,
    TrustSet: _check_trust_change,
    AdminRotated: _check_admin_rotation,
    PolicySet: _check_admin_signer,
    FactResolved: _check_admin_signer,
    LogRestored: _check_admin_signer,
}


def apply_event(keys: KeyHistory, event: Event) -> None:
    match event:
        case Genesis(key=key):
            _add_key(keys, key, None)
        case AgentRegistered(key=key, agent=agent):
            _add_key(keys, key, agent)
        case KeyChanged(op="revoke", key=key):
            keys.ended.add(bytes.fromhex(key))
        case KeyChanged(key=key, agent=agent, op=op, by=by):
            _add_key(keys, key, agent)
            if op == "rotate":
                keys.ended.add(bytes.fromhex(by))
        case AdminRotated(key=key, new=new):
            keys.ended.add(bytes.fromhex(key))
            _add_key(keys, new, None)
        case TrustSet(agent=agent, trust=trust):
            _set_level(keys, agent, trust)


def _set_level(keys: KeyHistory, agent: str, trust: str) -> None:
    if trust != "revoked":
        keys.revoked.discard(agent)
        return
    keys.revoked.add(agent)
    keys.ended |= {key for key, owner in keys.owner.items() if owner == agent}


def _add_key(keys: KeyHistory, key: str, agent: str | None) -> None:
    public = bytes.fromhex(key)
    keys.owner[public] = agent
    if agent is None:
        keys.admin = public
    else:
        keys.agents.add(agent)
        keys.folded.add(agent.lower())
