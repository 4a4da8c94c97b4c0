"""Imports agents and votes from a Cortex 4 database into the vote ledger. The server signs for these agents.

Event ids derive from the file's digest, so a resumed or repeated import counts each vote once. Nothing in the file
proves who voted, so an imported agent gets an unused name and cannot impersonate an existing one.
"""

import itertools
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import Any

from cortex.base import ids, limits
from cortex.base.result import Result
from cortex.base.system import files
from cortex.db.connect import Tx
from cortex.documents.formats.cortex4.votes import ChainFinding, OldAgent, OldTrust, OldVote, format_reason
from cortex.documents.formats.items import Skip, sanitize_label
from cortex.errors import NotFound, Retracted, Sensitive
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.ops import refuse_secrets
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.trust.access.api_key_records import list_key_agents
from cortex.trust.ops.agents import signing
from cortex.trust.ops.votes.vote_checker import store_reason
from cortex.trust.votes import events, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import AgentRegistered, Ballot, Signed
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import EventSigner, sign
from cortex.trust.votes.log import Log

IMPORT_OLD_AGENTS_BATCH = 100

Facts = Mapping[int | str | float, str]

_SUFFIX_CHARS = 8


class TrustImported(Result, frozen=True, kw_only=True):
    """The result of importing agents and votes from a CORTEX 4 database.

    The `_known` counts are those already imported before. `findings` are the checks of its hash-chained tables. `notes`
    lists the first renamed agents, and `skips` the first votes that were left out.
    """

    findings: list[ChainFinding]
    agents: int
    agents_known: int
    votes: int
    votes_known: int
    skipped: int
    skips: list[Skip]
    notes: list[str]

    @property
    def tampered(self) -> bool:
        """Whether a hash-chained table has an invalid row. A table that could not be checked does not count."""
        return any(finding.first_bad is not None for finding in self.findings)


@dataclass(slots=True)
class VotesImport:
    """The state of importing one file's agents and votes."""

    source: OldTrust
    digest: bytes
    label: str
    allow_secret: bool
    agents: int = 0
    agents_known: int = 0
    votes: int = 0
    votes_known: int = 0
    skips: list[Skip] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    # The local name of each agent in the file.
    names: dict[str, str] = field(default_factory=dict)
    # The highest numeric suffix used so far for each name.
    numbers: dict[str, int] = field(default_factory=dict)
    in_file: frozenset[str] = field(init=False)

    def __post_init__(self) -> None:
        self.in_file = frozenset(agent.name for agent in self.source.agents)

    def report(self) -> TrustImported:
        skips = [*self.source.skips, *self.skips]
        return TrustImported(
            findings=self.source.chains,
            agents=self.agents,
            agents_known=self.agents_known,
            votes=self.votes,
            votes_known=self.votes_known,
            skipped=len(skips),
            skips=skips[: limits.IMPORT_SKIPS_SHOWN],
            notes=self.notes[: limits.IMPORT_OLD_SKIPS_MAX],
        )

    @property
    def voted(self) -> frozenset[int | str]:
        """The ids, as given in the file, of the facts that have votes."""
        return frozenset(vote.fact for vote in self.source.votes)

    def event_id(self, log: Log, *parts: str) -> str:
        return ids.uuid8("\n".join(("cortex/imported", log.origin, self.digest.hex(), *parts)))


@dataclass(frozen=True, slots=True)
class _NamedAgent:
    """An imported agent. `name` is its local name, or None if registration failed. `is_new` means just registered."""

    agent: OldAgent
    name: str | None
    is_new: bool


@dataclass(frozen=True, slots=True)
class _PendingVote:
    """A vote to cast, with its local fact id, its local agent name, and the salt for its reason."""

    old: OldVote
    fact: str
    agent: str
    salt: bytes


async def import_votes(ctx: Context, state: VotesImport, facts: Facts) -> None:
    """Register the agents and cast the votes. `facts` maps the file's fact ids to local ids.

    Creates the vote ledger if needed, unless the file has no agents.
    """
    if not state.source.agents:
        return
    await signing.ensure_log(ctx)
    # Drop cached keys, which another process may have rotated.
    ctx.keyring.forget()
    for agents in batched(state.source.agents, IMPORT_OLD_AGENTS_BATCH):
        _note_agents(state, await _register(ctx, state, agents))
    done = 0
    for votes in batched(_select_votes(ctx, state, facts), limits.VOTES_BATCH_MAX):
        await _cast_votes(ctx, state, votes)
        done += len(votes)
        ctx.progress(done, len(state.source.votes), state.label)


async def _register(ctx: Context, state: VotesImport, agents: Sequence[OldAgent]) -> list[_NamedAgent]:
    at = ctx.now()

    def decide(tx: Tx) -> Proposal[list[_NamedAgent]]:
        log = logs.require_log(tx)
        named: dict[str, _NamedAgent] = {}
        registrations: list[Signed] = []
        for agent in agents:
            event_id = state.event_id(log, "agent", agent.name)
            row: Any = tx.execute("SELECT kind, event FROM vote_ledger WHERE event_id = ?", (event_id,)).fetchone()
            name: str | None
            if row is None:
                name = _choose_free_name(ctx, tx, log, state, agent.name, {one.name for one in named.values()})
                key = ctx.keyring.ensure_server_key(log.origin, name)
                registrations.append(_sign_registration(log, key, event_id, at))
            else:
                name = _read_registered_name(*row)
            named[agent.name] = _NamedAgent(agent, name, is_new=row is None)
        return Proposal(EventsOrdered(at=at, events=tuple(registrations)), lambda tx, applied: [*named.values()])

    return await ctx.journal.commit_events(decide)


def _sign_registration(log: Log, key: EventSigner, event_id: str, at: str) -> Signed:
    event = AgentRegistered(
        admin=None,
        agent=key.name,
        at=at,
        custody="server",
        id=event_id,
        key=key.public,
        log=log.origin,
        projects=["*"],
        trust="untrusted",
        v=events.VERSION,
    )
    return sign(event, key)


def _read_registered_name(kind: str, event: str | None) -> str | None:
    """Return the agent that an event registered, or None if an unrelated event has this id."""
    members: dict[str, Any] = json.loads(event) if kind == "agent" and event is not None else {}
    return members["agent"] if members.get("custody") == "server" else None


def _choose_free_name(
    ctx: Context, tx: Tx, log: Log, state: VotesImport, preferred: str, assigned: set[str | None]
) -> str:
    """Choose an imported agent's local name. If its own name is taken, add a numeric suffix."""
    others = {name.lower() for name in assigned if name is not None} | {ctx.caller.actor.lower()}
    others |= list_key_agents(tx)

    def is_taken(name: str) -> bool:
        known = tx.execute("SELECT 1 FROM vote_agent WHERE name = ? COLLATE NOCASE", (name,)).fetchone() is not None
        # Also reserve the importer's name and any name with a local signing key. Those agents may vote later.
        own = files.stat_or_none(agent_keys.get_agent_path(ctx.keyring.home, log.origin, name)) is not None
        return known or own or name.lower() in others

    if refuse_secrets.holds_secret(preferred):
        preferred = "agent"
    if preferred not in {".", ".."} and not is_taken(preferred):
        return preferred
    stem = (preferred.strip(".") or "agent")[: limits.AGENT_CHARS_MAX - _SUFFIX_CHARS]
    for number in itertools.count(state.numbers.get(stem, 2)):
        name = f"{stem}-{number}"
        if name not in state.in_file and not is_taken(name):
            state.numbers[stem] = number
            return name
    raise AssertionError("unreachable: the counter is infinite")


def _note_agents(state: VotesImport, named: list[_NamedAgent]) -> None:
    for entry in named:
        old = sanitize_label(entry.agent.old_name)
        if entry.name is None:
            state.skips.append(Skip(f"agent {old}", "its registration id is already used by another event"))
            continue
        state.names[entry.agent.name] = entry.name
        state.agents += entry.is_new
        state.agents_known += not entry.is_new
        if entry.name != entry.agent.name:
            state.notes.append(
                f"the agent {old!r} was imported as {entry.name!r}, to keep it apart from the local agent of that name"
            )
        elif entry.name != entry.agent.old_name:
            state.notes.append(f"the agent {old!r} was imported as {entry.name!r}")


def _select_votes(ctx: Context, state: VotesImport, facts: Facts) -> list[_PendingVote]:
    """Select the votes to cast, earliest first. If two texts became one fact, keep each agent's last vote."""
    votes: list[_PendingVote] = []
    for old in sorted(state.source.votes, key=lambda vote: vote.at or ""):
        fact = facts.get(old.fact)
        agent = state.names.get(old.agent)
        if fact is None:
            state.skips.append(_make_skip(old, "its fact was not imported"))
        elif agent is None:
            state.skips.append(_make_skip(old, "its agent was not imported"))
        else:
            votes.append(_PendingVote(old, fact, agent, ctx.new_salt()))
    last = {(vote.fact, vote.agent): vote for vote in votes}
    castable = []
    for vote in votes:
        if last[vote.fact, vote.agent] is not vote:
            state.skips.append(_make_skip(vote.old, "its agent voted again later, on a duplicate of this fact"))
        elif problem := _describe_secret(vote.old, state):
            state.skips.append(_make_skip(vote.old, problem))
        else:
            castable.append(vote)
    return castable


def _describe_secret(old: OldVote, state: VotesImport) -> str | None:
    """Return an error message if a vote's reason contains a secret that is not allowed."""
    try:
        refuse_secrets.check_reason(old.reason, allow_secret=state.allow_secret)
    except Sensitive as error:
        return error.message
    return None


def _make_skip(old: OldVote, reason: str) -> Skip:
    return Skip(f"{old.table}, {old.agent} on fact {sanitize_label(str(old.fact))}", reason)


async def _cast_votes(ctx: Context, state: VotesImport, votes: Sequence[_PendingVote]) -> None:
    at = ctx.now()

    def decide(tx: Tx) -> Proposal[tuple[int, list[Skip]]]:
        log = logs.require_log(tx)
        ballots: list[tuple[_PendingVote, Signed]] = []
        skips: list[Skip] = []
        keys = {name: _find_server_key(ctx, tx, log, name) for name in {vote.agent for vote in votes}}
        for vote in votes:
            event_id = state.event_id(log, "vote", vote.fact, vote.agent)
            if tx.execute("SELECT 1 FROM vote_ledger WHERE event_id = ?", (event_id,)).fetchone() is not None:
                continue
            signed = _sign_vote(tx, log, vote, keys[vote.agent], event_id, at)
            if isinstance(signed, str):
                skips.append(_make_skip(vote.old, signed))
            else:
                ballots.append((vote, signed))

        def answer(tx: Tx, applied: list[Applied]) -> tuple[int, list[Skip]]:
            for vote, signed in ballots:
                store_reason(tx, signed.event.id, vote.fact, vote.salt, format_reason(vote.old))
            return len(ballots), skips

        return Proposal(EventsOrdered(at=at, events=tuple(signed for _, signed in ballots)), answer)

    counted, skips = await ctx.journal.commit_events(decide)
    state.votes += counted
    state.votes_known += len(votes) - counted - len(skips)
    state.skips += skips


def _find_server_key(ctx: Context, tx: Tx, log: Log, name: str) -> EventSigner | None:
    key = ctx.keyring.find_key(log.origin, name)
    if key is None or key.custody != "server":
        return None
    valid = tx.execute(
        "SELECT 1 FROM vote_key WHERE public = ? AND agent = ? AND until_idx IS NULL",
        (bytes.fromhex(key.public), name),
    )
    return key if valid.fetchone() is not None else None


def _sign_vote(tx: Tx, log: Log, vote: _PendingVote, key: EventSigner | None, event_id: str, at: str) -> Signed | str:
    """Sign a vote with the server's key for its agent, or return the reason why it cannot be cast."""
    if key is None:
        return f"the server no longer has a valid key for {vote.agent}"
    try:
        target = vote_target.find_target(tx, vote.fact, EVERYWHERE)
    except (NotFound, Retracted) as error:
        return error.message
    event = Ballot(
        agent=vote.agent,
        at=at,
        author=target.author,
        fact=target.fact,
        fact_digest=target.digest.hex(),
        id=event_id,
        key=key.public,
        log=log.origin,
        reason_digest=events.compute_reason_digest(vote.salt, format_reason(vote.old)).hex(),
        v=events.VERSION,
        vote=vote.old.vote,
    )
    return sign(event, key)
