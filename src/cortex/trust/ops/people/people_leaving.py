"""The part of `cortex people remove --completely` that ends a person's API keys, duties and voting weight."""

import shlex
from dataclasses import replace
from typing import Annotated, Any, NamedTuple

from msgspec import Meta, json, structs

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.gate import unvouched
from cortex.memory.gate.time_view import compute_effective_now
from cortex.ops.context import Context
from cortex.ops.journal import Proposal
from cortex.trust.access.api_key_records import list_key_agents
from cortex.trust.admission import policy, proposals
from cortex.trust.admission.policy import PolicyChanged
from cortex.trust.ops.admission import admitting
from cortex.trust.ops.agents import trust_people, vouching
from cortex.trust.ops.agents.vouching import Holder
from cortex.trust.ops.people import api_keys, roles

_FACTS_NAMED_MAX = 10
# The votes of some agents on the current revisions of some facts.
_VOTES = (
    "SELECT r.fact_id, p.name, c.agent, c.vote, c.weight_e6 FROM json_each(:facts) AS j"
    " CROSS JOIN revision AS r ON r.fact_id = j.value AND r.retired_at IS NULL JOIN project AS p ON p.id = r.project_id"
    " JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx"
    " JOIN vote_current AS c ON c.fact = r.fact_id AND c.digest = t.digest"
    " WHERE c.vote <> 0 AND c.counted AND c.agent IN (SELECT value FROM json_each(:agents)) ORDER BY r.id, c.leaf"
)
# The vouched agents that have a person's name, or wrote with their API keys.
_NAMES_USED = (
    "SELECT name FROM vote_agent WHERE level IN ('standard', 'trusted') AND (lower(name) = lower(?1) OR name IN"
    " (SELECT t.actor FROM attribution AS a JOIN ledger_log AS l ON l.origin = a.origin"
    " JOIN transactions AS t ON t.log = l.id AND t.idx BETWEEN a.first AND a.last WHERE a.key_name = ?1)) ORDER BY name"
)


class AffectedProposal(Result, frozen=True, kw_only=True):
    """An open proposal on which a removed person's vote has lost its weight."""

    id: str
    project: str
    vote: Annotated[int, Meta(description="Their latest vote: 1 or -1.")]
    is_admitted: Annotated[bool, Meta(description="True if the remaining votes have now admitted it.")]


class Departure(Result, frozen=True, kw_only=True):
    """The effects of removing a person completely, other than the end of their sign-ins."""

    revoked_keys: Annotated[list[str], Meta(description="The ids of the API keys that were revoked.")]
    is_vouching_withdrawn: Annotated[bool, Meta(description="True if none of their agents is vouched for now.")]
    proposals: list[AffectedProposal]
    notes: list[str]
    problems: Annotated[list[str], Meta(description="The steps that failed. Repeating the request continues.")]
    confirmed: Annotated[dict[str, bool], Meta(description="In a cluster: which members have confirmed it.")]


class _Vote(NamedTuple):
    fact_id: str
    project: str
    agent: str
    vote: int
    weight_e6: int


async def remove_completely(ctx: Context, key_name: str | None, person_id: str | None) -> Departure:
    """Remove the holder of an API key, a person who signs in, or both. Access ends first, as it needs no admin key."""
    keys = [] if key_name is None else await ctx.database.read(lambda tx: roles.read_keys(tx, key_name))
    valid_keys = [key for key in keys if key.revoked_at is None]
    for key in valid_keys:
        await api_keys.revoke_keys(ctx, key.id)
    notes = []
    problems = []
    if any(key.scope == "admin" for key in valid_keys):
        notes.append("a maintainer can create API keys that outlive their own: check `cortex people list`")
    if key_name is not None:
        try:
            notes += await _end_duties(ctx, key_name)
        except CortexError as error:
            problems.append(f"{key_name} is still named as a checker or publisher: {error}")
    holders = await ctx.database.read(lambda tx: _read_holders(tx, key_name, person_id))
    before = await ctx.database.read(lambda tx: _list_weighted_votes(tx, holders, ctx.now()))
    apart = await ctx.database.read(lambda tx: _list_set_apart(tx, ctx.now()))
    is_withdrawn = True
    try:
        for holder in holders:
            await trust_people.withdraw(ctx, holder)
    except CortexError as error:
        is_withdrawn = False
        problems.append(f"their votes still count: {error.message}; run this again on the server's machine")
    # A vote against a proposal may have been all that held it back.
    admitted = await admitting.admit_verified(ctx) if before else []
    after = await ctx.database.read(lambda tx: _list_weighted_votes(tx, holders, ctx.now()))
    if is_withdrawn:
        problems += [
            f"the agent {agent} has earned weight without vouching; run `cortex agent revoke {agent}`"
            for agent in sorted({vote.agent for vote in after})
        ]
    if newly_apart := sorted(await ctx.database.read(lambda tx: _list_set_apart(tx, ctx.now())) - apart):
        notes.append(_describe_set_apart(newly_apart))
    if key_name is not None:
        notes += await ctx.database.read(lambda tx: _describe_other_agents(tx, key_name, holders))
    affected = {
        vote.fact_id: AffectedProposal(
            id=vote.fact_id, project=vote.project, vote=vote.vote, is_admitted=vote.fact_id in admitted
        )
        for vote in before
        if vote not in after
    }
    return Departure(
        revoked_keys=[key.id for key in valid_keys],
        is_vouching_withdrawn=is_withdrawn,
        proposals=list(affected.values()),
        notes=notes,
        problems=problems,
        confirmed=await ctx.journal.await_members(),
    )


async def _end_duties(ctx: Context, name: str) -> list[str]:
    """Take a name out of the projects' rules. Otherwise a later API key of that name would get its duties."""

    def list_rules(tx: Tx) -> list[policy.AdmissionRule]:
        return [rule for rule in policy.list_rules(tx) if name in (rule.checker, *rule.publishers)]

    def decide(tx: Tx) -> Proposal[list[str]]:
        rules = tuple(
            structs.replace(
                rule,
                publishers=[publisher for publisher in rule.publishers if publisher != name],
                checker=None if rule.checker == name else rule.checker,
                # With the present time, it would also replace the later rules for single projects.
                set_at=times.from_micros(times.to_micros(rule.set_at) + 1),
            )
            for rule in list_rules(tx)
        )
        notes = [f"{name} no longer checks or publishes for {rule.pattern}" for rule in rules]
        return Proposal(PolicyChanged(rules), lambda tx, applied: notes)

    return await ctx.journal.commit_events(decide) if await ctx.database.read(list_rules) else []


def _read_holders(tx: Tx, key_name: str | None, person_id: str | None) -> list[Holder]:
    holders = [] if person_id is None else [vouching.read_signed_in(tx, person_id)]
    if key_name is not None and (holder := vouching.read_key_holder(tx, key_name)):
        # The agent of a revoked key is still theirs, unless another key is bound to it now.
        taken = list_key_agents(tx)
        bound = tuple(
            key.agent for key in roles.read_keys(tx, key_name) if key.agent and key.agent.lower() not in taken
        )
        holders.append(replace(holder, bound_agents=bound))
    return holders


def _list_agents(tx: Tx, holders: list[Holder]) -> list[str]:
    return [agent for holder in holders for agent in vouching.list_agents(tx, holder)]


def _list_weighted_votes(tx: Tx, holders: list[Holder], now: str) -> list[_Vote]:
    """List the votes with weight that these people have on open proposals."""
    undecided = proposals.list_undecided(tx, compute_effective_now(tx, now), "1", {})
    bindings = {"facts": json.encode(undecided).decode(), "agents": json.encode(_list_agents(tx, holders)).decode()}
    rows: Any = tx.execute(_VOTES, bindings)
    return [vote for vote in map(_Vote._make, rows) if vote.weight_e6 > 0]


def _list_set_apart(tx: Tx, now: str) -> set[str]:
    """List the current facts that briefings set apart, because nobody vouches for their author."""
    query = (
        "SELECT r.fact_id FROM revision AS r WHERE r.retired_at IS NULL AND ifnull(r.valid_until, '~') > ?"
        f" AND {unvouched.build_apart_sql(may_be_reviewed=True)}"
    )
    return {str(fact_id) for (fact_id,) in tx.execute(query, (now,))}


def _describe_set_apart(fact_ids: list[str]) -> str:
    named = ", ".join(map(shorten_id, fact_ids[:_FACTS_NAMED_MAX]))
    if len(fact_ids) > _FACTS_NAMED_MAX:
        named += ", …"
    return (
        f"briefings now set apart {format_count(len(fact_ids), 'fact')} that only they vouched for ({named});"
        " to keep one, run `cortex vote ID +1`"
    )


def _describe_other_agents(tx: Tx, key_name: str, holders: list[Holder]) -> list[str]:
    """Name the agents that may be the person's. Anyone can use such a name, so the admin must decide."""
    own = _list_agents(tx, holders)
    return [
        f"the agent {agent} keeps its own trust level; if only {key_name} used it, run"
        f" `{shlex.join(['cortex', 'agent', 'trust', str(agent), 'untrusted'])}`"
        for (agent,) in tx.execute(_NAMES_USED, (key_name,))
        if agent not in own
    ]
