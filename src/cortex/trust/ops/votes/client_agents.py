"""The agents of clients that a person set up with `cortex install`: their trust, and the votes that they hold."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from cortex.base import limits
from cortex.base.system import machine
from cortex.db.connect import Tx
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.sessions.activity.client_names import KNOWN_CLIENTS
from cortex.trust.ops.agents import key_rotation, persons
from cortex.trust.ops.votes import ballots, fact_votes
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes import events, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import TrustSet
from cortex.trust.votes.keys.keyring import sign

# The reason of an automatic vote starts with this prefix. Such votes are cast after a store.
AUTOMATIC = "automatic: "

_UNVOUCHED_CONFIRMATIONS = (
    "SELECT c.fact, r.number, e.reason FROM vote_current AS c CROSS JOIN vote_ledger AS l ON l.id = c.leaf + 1"
    " CROSS JOIN vote_reason AS e ON e.event_id = l.event_id"
    " CROSS JOIN revision AS r ON r.fact_id = c.fact AND r.retired_at IS NULL"
    " CROSS JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx AND t.digest = c.digest"
    f" WHERE c.agent = ? AND c.vote = 1 AND NOT c.vouched AND e.reason GLOB '{AUTOMATIC}*'"
    f" ORDER BY c.leaf DESC LIMIT {limits.VOTES_BATCH_MAX}"
)

_CURRENT_VOTES = "SELECT agent, vote FROM vote_current WHERE fact = ? AND digest = ?"


async def list_waiting_clients(ctx: Context) -> list[str]:
    """Return the clients that were installed while the admin key was unusable, and are still untrusted.

    Anyone can vote under a client's name, so a client counts only if its own signing key is on this machine.
    """
    names = [machine.build_local_agent_name(client) for client in KNOWN_CLIENTS]
    log, waiting = await ctx.database.read(lambda tx: (logs.read_state(tx), _select_waiting(tx, names)))
    if log is None:
        return []
    keys = [await asyncio.to_thread(ctx.keyring.find_key, log.origin, name) for name in waiting]
    return [key.name for key in keys if key is not None and key.custody == "agent"]


async def vouch_for_clients(ctx: Context, names: Sequence[str]) -> list[str]:
    """Raise untrusted agents to `standard`, unless the admin lowered their trust. Return the names that were raised.

    A vote keeps the weight that it was cast with, so their automatic votes are cast again. Raises Locked or Forbidden
    if the admin key is needed and cannot be used.
    """
    if not await ctx.database.read(lambda tx: _select_waiting(tx, names)):
        return []
    log, admin = await key_rotation.load_admin_key(ctx)
    at = ctx.now()
    event_ids = {name: ctx.new_id() for name in names}

    def decide(tx: Tx) -> Proposal[list[str]]:
        waiting = _select_waiting(tx, names)
        common: dict[str, Any] = {"at": at, "key": admin.public, "log": log.origin, "v": events.VERSION}
        raised = (TrustSet(agent=name, id=event_ids[name], trust="standard", **common) for name in waiting)
        return Proposal(EventsOrdered(at=at, events=tuple(sign(one, admin) for one in raised)), lambda *_: waiting)

    vouched = await ctx.journal.commit_events(decide)
    for name in vouched:
        await _repeat_confirmations(ctx, name)
    return vouched


def _select_waiting(tx: Tx, names: Sequence[str]) -> list[str]:
    return [name for name in names if persons.read_level(tx, name) == "untrusted" and not persons.was_lowered(tx, name)]


async def _repeat_confirmations(ctx: Context, name: str) -> None:
    rows: list[Any] = await ctx.database.read(lambda tx: tx.execute(_UNVOUCHED_CONFIRMATIONS, (name,)).fetchall())
    if votes := [NewVote(id=fact, vote=1, revision=revision, reason=reason) for fact, revision, reason in rows]:
        await ballots.cast_here_or_at_hub(act_as(ctx, name), votes)


def act_as(ctx: Context, agent: str) -> Context:
    """Return the context for an automatic vote on an agent's behalf. The caller's project access still applies."""
    grant = replace(ctx.caller.grant, agent=agent, taken=frozenset())
    return replace(ctx, caller=replace(ctx.caller, actor=agent, claimed=False, for_model=True, grant=grant))


async def read_held_votes(ctx: Context, fact_id: str) -> dict[str, int]:
    """Return each agent's vote on a fact's newest revision. A withdrawn vote is 0.

    A device asks its hub, and raises Unavailable if the hub is unreachable.
    """
    if (hub := ballots.find_hub_loop(ctx)) is not None:
        response: Any = await hub.run_operation(ctx, fact_votes.read, ReadVotes(id=fact_id, limit=limits.PAGE_MAX))
        return {vote.agent: vote.vote for vote in response.votes}

    def read(tx: Tx) -> dict[str, int]:
        target = vote_target.find_target(tx, fact_id, ctx.reach, retracted=True)
        rows: Any = tx.execute(_CURRENT_VOTES, (target.fact, target.digest))
        return dict(rows)

    return await ctx.database.read(read)
