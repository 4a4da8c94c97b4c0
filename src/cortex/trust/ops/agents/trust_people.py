"""The part of `agent trust` that sets the level of a person or a sign-in group. See vouching.py."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from cortex.base.plurals import format_count
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.trust.access import grants
from cortex.trust.access.api_key_records import read_records
from cortex.trust.ops.agents import key_rotation, persons, registration_notes, signing, vouching
from cortex.trust.ops.agents.vouching import AGENTS_PER_PERSON_MAX, Holder
from cortex.trust.votes.log import read_state, require_log
from cortex.trust.votes.policy import VOUCHED

_WEIGHTLESS_VOTES = "SELECT count(*) FROM vote_current WHERE agent = ? AND vote <> 0 AND NOT vouched"
_LOCKED = (
    "the admin key is locked: unless the server has CORTEX_ADMIN_PASSPHRASE, an agent that votes for the first time"
    " stays untrusted until you vouch again with `cortex agent trust`"
)


@dataclass(frozen=True, slots=True)
class _Subject:
    """A person or group: its record, and the people whose agents it may cover."""

    label: str
    record: str
    holders: list[Holder]
    has_left: bool = False


class LevelSet(NamedTuple):
    """The record of a person or group, and the entry of the vote ledger that set its level."""

    record: str
    entry: int
    notes: list[str]


async def set_level(ctx: Context, name: str, level: str) -> LevelSet:
    """Set the level of `person:NAME` or `group:NAME`, and of the agents that it covers."""
    subject = await ctx.database.read(lambda tx: _find_subject(tx, name))
    if subject.has_left and level in VOUCHED:
        raise Conflict(f"cannot vouch for {subject.label}, who has no access", "allow them again, or create a new key")
    return await _set_level(ctx, subject, level)


async def withdraw(ctx: Context, holder: Holder) -> None:
    """Make a person and all their agents untrusted, also those that the admin set separately."""

    def find_vouched(tx: Tx) -> _Subject | None:
        levels = {vouching.read_level(tx, holder), *vouching.list_agents(tx, holder).values()}
        if levels.isdisjoint(VOUCHED):
            return None
        return _Subject(holder.name, vouching.name_person_record(tx, holder), [holder])

    if subject := await ctx.database.read(find_vouched):
        await _set_level(ctx, subject, "untrusted")


async def ask_for_passphrase(ctx: Context) -> None:
    """At a terminal, raise Locked before anything has changed. The command then asks, and starts again."""
    log = await ctx.database.read(read_state)
    if ctx.caller.at_terminal and log is not None:
        key_rotation.get_passphrase(ctx, signing.get_admin_key_file(ctx.settings, log.origin))


async def _set_level(ctx: Context, subject: _Subject, level: str) -> LevelSet:
    async with registration_notes.ensure_votes_log(ctx) as first_use_notes:
        log, admin = await key_rotation.load_admin_key(ctx)
    record_key = await asyncio.to_thread(ctx.keyring.ensure_server_key, log.origin, subject.record)
    is_locked = signing.get_admin_key_file(ctx.settings, log.origin).state == "locked"
    at = ctx.now()

    def decide(tx: Tx) -> Proposal[LevelSet]:
        changes = dict(_list_changes(tx, subject, level))
        limits = _limit_changes(tx, subject, changes, at)
        notes = [*first_use_notes, *_describe_changes(tx, subject, level, changes), *limits]
        if is_locked and level in VOUCHED:
            notes.append(_LOCKED)
        signed = []
        if persons.read_level(tx, subject.record) is None:
            signed.append(signing.sign_registration(record_key, ctx.new_id(), log.origin, at))
        for agent, new_level in (*changes.items(), (subject.record, level)):
            signed.append(vouching.sign_trust(admin, log, agent, new_level, at=at, event_id=ctx.new_id()))
        command = EventsOrdered(at=at, events=tuple(signed))
        return Proposal(command, lambda tx, applied: LevelSet(subject.record, applied[-1].idx, notes))

    return await ctx.journal.commit_events(decide)


def is_known_person(tx: Tx, name: str) -> bool:
    return vouching.read_key_holder(tx, name) is not None or bool(grants.match_person_ids(tx, name))


def _find_subject(tx: Tx, name: str) -> _Subject:
    kind, _, name = name.partition(":")
    if kind == "group":
        # Former members are included, so that lowering the group also lowers the agents that it once covered.
        rows = tx.execute("SELECT person_id FROM person_group WHERE name = ?", (name,)).fetchall()
        members = [vouching.read_signed_in(tx, str(person_id)) for (person_id,) in rows]
        return _Subject(f"the group {name}", vouching.name_group_record(name), members)
    # Anyone may take an API key's name at the provider. A key has no other name, so it has priority.
    if holder := vouching.read_key_holder(tx, name):
        has_left = all(key.revoked_at is not None for key in read_records(tx, name))
        return _Subject(f"the API key {name}", vouching.name_person_record(tx, holder), [holder], has_left)
    person_id = grants.find_person_id(tx, name)
    holder = vouching.read_signed_in(tx, person_id)
    has_left = query_value(tx, "SELECT removed_at FROM person WHERE id = ?", (person_id,)) is not None
    return _Subject(holder.name, vouching.name_person_record(tx, holder), [holder], has_left)


def _list_changes(tx: Tx, subject: _Subject, level: str) -> Iterator[tuple[str, str]]:
    """Yield the agents whose level changes. One that the admin set separately keeps its level, unless it is lowered."""
    rank = persons.LEVELS.index
    is_lowering = level == "untrusted" or rank(level) < rank(persons.read_level(tx, subject.record) or level)
    for holder in subject.holders:
        before = _as_agent_level(vouching.read_level(tx, holder))
        after = _as_agent_level(vouching.read_level(tx, holder, {subject.record: level}))
        agents = vouching.list_agents(tx, holder)
        room = AGENTS_PER_PERSON_MAX - sum(each in VOUCHED for each in agents.values())
        for agent, current in agents.items():
            if rank(current) > rank(after) and is_lowering:
                yield agent, after
            elif rank(current) < rank(after) and (current == before or vouching.is_waiting(tx, agent)):
                if current not in VOUCHED:
                    room -= 1
                if current in VOUCHED or room >= 0:
                    yield agent, after


def _limit_changes(tx: Tx, subject: _Subject, changes: dict[str, str], at: str) -> list[str]:
    """Lower or remove the changes that would give a vouched person's new agent a fresh start. Return notes."""
    notes = []
    for holder in subject.holders:
        if vouching.read_level(tx, holder) not in VOUCHED:
            continue
        for agent, current in vouching.list_agents(tx, holder).items():
            if current in VOUCHED or changes.get(agent) not in VOUCHED:
                continue
            wanted = changes.pop(agent)
            limited = vouching.limit_level(tx, require_log(tx), holder, wanted, at)
            if limited in VOUCHED:
                changes[agent] = limited
            if limited != wanted:
                notes.append(vouching.explain_limit(agent, holder, limited))
    return notes


def _as_agent_level(level: str | None) -> str:
    return level if level is not None and level in VOUCHED else "untrusted"


def _describe_changes(tx: Tx, subject: _Subject, level: str, changes: dict[str, str]) -> Iterator[str]:
    yield f"this covers the present and future agents of {subject.label}, up to {AGENTS_PER_PERSON_MAX} a person"
    yield from (f"{agent} is now {new_level}" for agent, new_level in changes.items())
    if not subject.holders:
        yield "nobody has signed in as a member of this group yet; check its spelling"
    raised = [agent for agent, new_level in changes.items() if new_level in VOUCHED]
    if weightless := sum(query_integer(tx, _WEIGHTLESS_VOTES, (agent,)) for agent in raised):
        yield f"{format_count(weightless, 'earlier vote')} will have weight only if cast again"
    if len(raised) < len(changes):
        yield "an untrusted agent's votes lose their weight, and recall lists its facts separately"
