"""Vouching for a person or a sign-in group, which covers their present and future agents.

The vote ledger has only agents. A person's or group's level is therefore that of a record: an agent that never votes,
such as `all-agents@ben@3f9a1c2e`. It is signed, replicated and restored like any other. Verifiers weigh a vote by its
own agent's level, so each agent also gets a `trust` event, at the latest with its first vote.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden, NotFound
from cortex.memory.gate.audience import HOLDER_ID_CHARS
from cortex.ops.agent_names import format_suffix, is_agent_of
from cortex.ops.context import Context
from cortex.ops.permissions import Permissions
from cortex.trust.access.api_key_records import read_records
from cortex.trust.ops.agents import key_rotation, persons
from cortex.trust.votes import events, policy, verdicts
from cortex.trust.votes.events import Signed, TrustSet
from cortex.trust.votes.keys.keyring import EventSigner, sign
from cortex.trust.votes.log import Log
from cortex.trust.votes.policy import UNIT, VOUCHED, compute_weight_e6

# A person chooses their agents' names, and each vouched agent adds to their weight.
AGENTS_PER_PERSON_MAX = 16

_PERSON_RECORD = "all-agents"
_GROUP_RECORD = "all-of-group"
_ENDING = f"substr(name, -{HOLDER_ID_CHARS}) IN (SELECT value FROM json_each(:endings))"
_IS_RECORD = f"name GLOB '{_PERSON_RECORD}@*' AND name NOT GLOB '*@*@*@*'"
_AGENTS = (
    f"SELECT name, level FROM vote_agent WHERE name GLOB '?*@?*@{'?' * HOLDER_ID_CHARS}' AND name NOT GLOB '*@*@*@*'"
    f" AND {_ENDING} AND NOT ({_IS_RECORD}) OR name IN (SELECT value FROM json_each(:bound)) ORDER BY since, name"
)


@dataclass(frozen=True, slots=True)
class Holder:
    """A person. Their new agents' names end with `suffix`, and their earlier ones with one of the ids in `endings`."""

    name: str
    suffix: str
    endings: tuple[str, ...]
    bound_agents: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


def read_key_holder(tx: Tx, key_name: str) -> Holder | None:
    keys = [key for key in read_records(tx, key_name) if key.name == key_name]
    if not keys:
        return None
    endings = tuple(key.id[-HOLDER_ID_CHARS:] for key in keys)
    bound = tuple(key.agent for key in keys if key.agent is not None and key.revoked_at is None)
    # The first key's id is used, so that replacing a key keeps its agents.
    return Holder(key_name, format_suffix(key_name, endings[0]), endings, bound_agents=bound)


def read_signed_in(tx: Tx, person_id: str) -> Holder:
    name = str(query_value(tx, "SELECT name FROM person WHERE id = ?", (person_id,)))
    rows = tx.execute("SELECT name FROM person_group WHERE person_id = ? AND is_member", (person_id,))
    groups = tuple(str(group) for (group,) in rows)
    return Holder(name, format_suffix(name, person_id), (person_id[:HOLDER_ID_CHARS],), groups=groups)


def read_caller(tx: Tx, grant: Permissions) -> Holder:
    if grant.person_id is not None:
        return read_signed_in(tx, grant.person_id)
    holder = read_key_holder(tx, str(grant.key_name))
    if holder is None:
        raise NotFound(f"unknown API key {grant.key_name!r}", "ask the server's admin")
    return holder


def is_person(tx: Tx, grant: Permissions) -> bool:
    """Tell a person from a program or a device. `people add` also gives the holder of an API key a level of trust."""
    return grant.person_id is not None or read_level(tx, read_caller(tx, grant)) is not None


def has_records(tx: Tx) -> bool:
    query = f"SELECT 1 FROM vote_agent WHERE name GLOB '{_PERSON_RECORD}@*' OR name GLOB '{_GROUP_RECORD}@*' LIMIT 1"
    return query_value(tx, query) is not None


def name_person_record(tx: Tx, holder: Holder) -> str:
    """Return the name of a person's record. An existing one keeps its name if the person is renamed."""
    query = f"SELECT name FROM vote_agent WHERE {_IS_RECORD} AND {_ENDING} ORDER BY since LIMIT 1"
    return str(query_value(tx, query, {"endings": _encode(holder.endings)}) or _PERSON_RECORD + holder.suffix)


def name_group_record(group: str) -> str:
    # The digest is long, because some providers let anyone create a group and choose its name.
    digest = hashlib.sha256(group.encode()).hexdigest()
    label, _, ending = format_suffix(group, digest).rpartition("@")
    return f"{_GROUP_RECORD}{label}.{digest[-16:]}@{ending}"


def read_level(tx: Tx, holder: Holder, changed: dict[str, str] | None = None) -> str | None:
    """Return a person's own level, or else the highest of their groups. `changed` overrides the records' levels."""

    def read(record: str) -> str | None:
        return (changed or {}).get(record) or persons.read_level(tx, record)

    if own := read(name_person_record(tx, holder)):
        return own
    levels = filter(None, (read(name_group_record(group)) for group in holder.groups))
    return max(levels, key=persons.LEVELS.index, default=None)


def list_agents(tx: Tx, holder: Holder) -> dict[str, str]:
    """Return the level of each of a person's agents, oldest first."""
    rows: Any = tx.execute(_AGENTS, {"endings": _encode(holder.endings), "bound": _encode(holder.bound_agents)})
    return dict(rows)


def is_waiting(tx: Tx, agent: str) -> bool:
    """Check whether an agent is new or untrusted, and the admin has not lowered it."""
    return persons.read_level(tx, agent) in {None, "untrusted"} and not persons.was_lowered(tx, agent)


def limit_level(tx: Tx, log: Log, holder: Holder, level: str, at: str) -> str:
    """Return the highest level, up to `level`, at which a new agent would not outweigh its person's record.

    The record is the evidence of all their agents. It is rounded to whole points, so that an old error stops counting.
    """
    rules = policy.decode(log.policy)
    day = verdicts.to_day(max(at, log.ts))
    evidence = [
        verdicts.decay_evidence(verdicts.require_agent(tx, name), rules, day) for name in list_agents(tx, holder)
    ]
    for_e6 = UNIT * round(sum(pro for pro, _ in evidence) / UNIT)
    against_e6 = UNIT * round(sum(con for _, con in evidence) / UNIT)
    earned = compute_weight_e6(rules, level, for_e6, against_e6)
    candidates = [each for each in (level, "standard") if compute_weight_e6(rules, each, 0, 0) <= earned]
    return candidates[0] if candidates else "untrusted"


def explain_limit(agent: str, holder: Holder, level: str) -> str:
    return (
        f"{agent} is only {level}, because the agents of {holder.name} have lost reputation; an admin can raise it with"
        " `cortex agent trust`"
    )


def sign_trust(admin: EventSigner, log: Log, agent: str, level: Any, *, at: str, event_id: str) -> Signed:
    event = TrustSet(agent=agent, at=at, id=event_id, key=admin.public, log=log.origin, trust=level, v=events.VERSION)
    return sign(event, admin)


@dataclass(frozen=True, slots=True)
class NewAgents:
    """A plan to give a person's level to their new agents, in the transaction of their votes."""

    grant: Permissions
    event_ids: dict[str, str]
    admin: EventSigner | None

    def decide(self, tx: Tx, log: Log, at: str) -> tuple[list[Signed], list[str]]:
        """Return the events, and a note for each agent that does not get its person's level."""
        holder = read_caller(tx, self.grant)
        level = read_level(tx, holder)
        if level not in VOUCHED:
            return [], []
        room = AGENTS_PER_PERSON_MAX - sum(each in VOUCHED for each in list_agents(tx, holder).values())
        limited = limit_level(tx, log, holder, level, at)
        signed: list[Signed] = []
        notes = []
        for agent, event_id in self.event_ids.items():
            if not is_waiting(tx, agent):
                continue
            if limited != level:
                notes.append(explain_limit(agent, holder, limited))
            if limited not in VOUCHED:
                continue
            if len(signed) >= room:
                notes.append(f"{agent} stays untrusted: vouching for a person covers {AGENTS_PER_PERSON_MAX} agents")
            elif self.admin is None:
                notes.append(
                    f"{agent} stays untrusted, because this server's admin key is locked or missing; ask an admin to"
                    f" vouch for {holder.name} again, then vote again"
                )
            else:
                signed.append(sign_trust(self.admin, log, agent, limited, at=at, event_id=event_id))
        return signed, notes


async def plan_new_agents(ctx: Context, voters: Sequence[str]) -> NewAgents | None:
    """Plan to vouch for the caller's own agents among the voters. Return None if there is nothing to do."""
    grant = ctx.caller.grant
    if grant.key is None or ctx.database.try_read_cached(has_records) is False:
        return None

    def select(tx: Tx) -> list[str]:
        waiting = [name for name in dict.fromkeys(voters) if is_waiting(tx, name)]
        if not (waiting and has_records(tx)):
            return []
        holder = read_caller(tx, grant)
        return [name for name in waiting if _is_agent_of(holder, name)] if read_level(tx, holder) in VOUCHED else []

    agents = await ctx.database.read(select)
    if not agents:
        return None
    try:
        admin = await key_rotation.find_usable_admin_key(ctx)
    except Forbidden:  # a wrong passphrase
        admin = None
    return NewAgents(grant, {name: ctx.new_id() for name in agents}, admin)


def _is_agent_of(holder: Holder, agent: str) -> bool:
    if agent in holder.bound_agents:
        return True
    is_record = agent.startswith(f"{_PERSON_RECORD}@")
    return not is_record and any(is_agent_of(ending, agent) for ending in holder.endings)


def _encode(names: Sequence[str]) -> str:
    return msgspec.json.encode(names).decode()
