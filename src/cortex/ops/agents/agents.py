"""Operations on agents: register one, list them, show one."""

import asyncio
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx, integer
from cortex.errors import Conflict, Invalid, NotFound
from cortex.memory.project_access import ProjectAccess
from cortex.ops import fields, refuse_secrets
from cortex.ops.agents import key_creation, key_rotation, registration_notes, trust_level
from cortex.ops.agents.trust_level import AgentChange, Globs, Level, Name, ShownKey, keys_of
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, Tool, operation
from cortex.votes import events, policy, standing, verdicts
from cortex.votes import log as logs
from cortex.votes.events import AgentRegistered
from cortex.votes.keys import agent_keys
from cortex.votes.keys.keyring import EventSigner, sign, signer
from cortex.votes.log import Log


class AddAgent(Request[AgentChange], frozen=True, kw_only=True):
    """Register an agent."""

    name: Name
    trust: (
        Annotated[Level, Meta(description="standard unless given; untrusted where the admin key is not here.")] | None
    ) = None
    key_out: Annotated[fields.KeyPath, Meta(description="Write the private key to this new file.")] | None = None
    key: Annotated[fields.KeyPath, Meta(description="Register the key in this file; it stays there.")] | None = None
    projects: Globs = []

    def check(self) -> None:
        """Raise Invalid for what the field types alone do not say."""
        agent_keys.check_name(self.name)
        refuse_secrets.check_agent(self.name)
        trust_level.check_globs(self.projects)
        if self.key is not None and self.key_out is not None:
            raise Invalid("both key and key_out are given", "give one: a key that there is, or where to make one")


@operation(
    "agent.add",
    effect="write",
    order="consensus",
    method="add_agent",
    cli=(Cli("agent add NAME"),),
    http=("POST /v1/agents",),
    scope="admin",
)
async def add(ctx: Context, request: AddAgent) -> AgentChange:
    """Register an agent with a key of its own, which is made unless it is brought along.

    Where the admin key is at hand the agent gets the trust `standard`, else it is untrusted until an admin vouches
    for it. Agents that vote unregistered are registered by that, with a key that Cortex keeps.
    """
    async with registration_notes.votes_log_ready(ctx) as began:
        done = await _add(ctx, request)
    return msgspec.structs.replace(done, notes=[*began, *done.notes])


async def _add(ctx: Context, request: AddAgent) -> AgentChange:
    log = await ctx.database.read(lambda tx: _free(tx, request.name))
    admin = await _voucher(ctx, request.trust)
    if request.key is not None:
        path = fields.path_of(request.key)
        brought = await asyncio.to_thread(agent_keys.import_key, path, request.name, log.origin)
        return await _register(ctx, request, log, admin, signer(brought, "agent", path))
    if request.key_out is not None:
        path = fields.path_of(request.key_out)
    else:
        path = agent_keys.agent_path(ctx.settings.home, log.origin, request.name)
    # A caller elsewhere never sees a key that stays on the node, and may come to another member next time.
    stays_on_node = request.key_out is None and ctx.caller.grant.key is not None
    new = ctx.keyring.derive_key(log.origin, request.name) if stays_on_node else None
    # One that an attempt left that did not register is used.
    async with key_creation.load_or_create_key(ctx, log, path, request.name, new) as (key, _):
        return await _register(ctx, request, log, admin, key)


async def _register(
    ctx: Context, request: AddAgent, log: Log, admin: EventSigner | None, key: EventSigner
) -> AgentChange:
    at = ctx.now()
    event = AgentRegistered(
        admin=None if admin is None else admin.public,
        agent=request.name,
        at=at,
        custody="agent",
        id=ctx.new_id(),
        key=key.public,
        log=log.origin,
        projects=trust_level.globs(request.projects, trust_level.ALL),
        trust=request.trust or ("untrusted" if admin is None else "standard"),
        v=events.VERSION,
    )
    told = sign(event, key, *([] if admin is None else [admin]))
    done = await ctx.journal.commit_events(lambda tx: trust_level.propose(at, told, "registered", key.path))
    ctx.keyring.forget()
    return done


def _free(tx: Tx, name: str) -> Log:
    """The log. Raises Conflict where it has an agent of that name in any case, before a key is made for it."""
    taken = verdicts.find_agent_like(tx, name)
    if taken is not None:
        raise Conflict(
            f"there is an agent {taken} already",
            f"choose another name, or `cortex agent key {taken} --out FILE` adds a key to it",
        )
    return logs.require_log(tx)


async def _voucher(ctx: Context, trust: str | None) -> EventSigner | None:
    """The admin key, to vouch with. Raises Forbidden where more than untrusted is asked for and it is not here."""
    if trust == "untrusted":
        return None
    return await key_rotation.admin_at_hand(ctx) if trust is None else (await key_rotation.current_admin_key(ctx))[1]


class AgentSummary(Struct, frozen=True, kw_only=True):
    """An agent in a list. `weight` is what its next vote weighs, `custody` who keeps its valid keys."""

    name: str
    level: str
    reputation: float
    weight: float
    votes: int
    keys: int
    custody: Annotated[str | None, Meta(description="agent, server (Cortex signs for it) or both.")]


class AgentList(Struct, frozen=True, kw_only=True):
    """The agents of the votes log, by name."""

    origin: str | None
    agents: list[AgentSummary]
    next: Annotated[str | None, Meta(description="`cursor` of the next page.")]


class ListAgents(Request[AgentList], frozen=True, kw_only=True):
    """List agents."""

    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: (
        Annotated[
            str, fields.pattern(fields.AGENT, "`next` of the page before as it was", "`next` of the page before.")
        ]
        | None
    ) = None
    consistency: Consistency = "local"


@operation(
    "agent.list",
    effect="read",
    order="local",
    method="list_agents",
    cli=(Cli("agent list"),),
    mcp=Tool("trust", title="List the agents that vote"),
    http=("GET /v1/agents",),
    confined=True,
)
async def list_agents(ctx: Context, request: ListAgents) -> AgentList:
    """List the agents that vote: how far each is trusted, its reputation, and what its next vote weighs."""
    now = ctx.now()
    within, patterns = ctx.reach.condition("p.name")
    # Who sees some projects is shown those that voted there.
    there = (
        "AND EXISTS (SELECT 1 FROM vote_current AS c JOIN fact AS f ON f.id = c.fact"
        f" JOIN project AS p ON p.id = f.project_id WHERE c.agent = name AND {within})"
    )

    def run(tx: Tx) -> AgentList:
        log = logs.get_log(tx)
        if log is None:
            return AgentList(origin=None, agents=[], next=None)
        rows: list[Any] = tx.execute(
            f"SELECT name FROM vote_agent WHERE name > :after {there if ctx.reach.limited else ''}"
            " ORDER BY name LIMIT :most",
            {**patterns, "after": request.cursor or "", "most": request.limit + 1},
        ).fetchall()
        names = [name for (name,) in rows[: request.limit]]
        more = names[-1] if len(rows) > request.limit else None
        return AgentList(origin=log.origin, agents=[_summary(ctx, tx, log, name, now) for name in names], next=more)

    return await ctx.database.read(run)


def _votes(tx: Tx, name: str, reach: ProjectAccess) -> int:
    """How many votes of an agent count: on the newest revision of facts in reach, not withdrawn nor revoked."""
    within, patterns = reach.condition("p.name")
    return integer(
        tx,
        "SELECT count(*) FROM vote_current AS c JOIN revision AS r ON r.fact_id = c.fact"
        " AND r.number = (SELECT max(number) FROM revision WHERE fact_id = c.fact)"
        " JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx AND t.digest = c.digest"
        " JOIN project AS p ON p.id = r.project_id"
        f" WHERE c.agent = :name AND c.vote <> 0 AND c.counted <> 0 AND {within}",
        {**patterns, "name": name},
    )


def _summary(ctx: Context, tx: Tx, log: Log, name: str, now: str) -> AgentSummary:
    found = standing.agent(tx, log, name, now)
    custodies = [key.custody for key in keys_of(tx, name) if key.until is None]
    return AgentSummary(
        name=name,
        level=found.level,
        reputation=found.reputation,
        weight=found.weight,
        votes=_votes(tx, name, ctx.reach),
        keys=len(custodies),
        custody="both" if len(set(custodies)) > 1 else next(iter(custodies), None),
    )


class AgentView(Struct, frozen=True, kw_only=True):
    """An agent with its keys, and what it takes to sign for this log elsewhere (docs/agents.md)."""

    name: str
    level: str
    reputation: float
    weight: float
    evidence_for: float
    evidence_against: float
    registered: str
    votes: int
    keys: list[ShownKey]
    key_here: Annotated[str | None, Meta(description="agent or server: who keeps its key on this machine, if any.")]
    log: Annotated[str, Meta(description="Origin of the votes log: `log` of each event.")]
    entries: Annotated[int, Meta(description="Length of the votes log.")]
    at: Annotated[str, Meta(description="Time of its last entry.")]
    admin: Annotated[str, Meta(description="The admin key in force.")]
    vkey: Annotated[str, Meta(description="The key that signs checkpoints and promises.")]
    policy: Annotated[dict[str, Any], Meta(description="The rules in force.")]


class ShowAgent(Request[AgentView], frozen=True, kw_only=True):
    """Show one agent."""

    name: Name
    consistency: Consistency = "local"


@operation(
    "agent.show",
    effect="read",
    order="local",
    method="show_agent",
    cli=(Cli("agent show NAME"),),
    mcp=Tool("trust", title="Show one agent and its keys"),
    http=("GET /v1/agents/{name}",),
)
async def show(ctx: Context, request: ShowAgent) -> AgentView:
    """Show one agent: its standing, every key that it ever had, and the log that its signatures are for."""
    now = ctx.now()

    def run(tx: Tx) -> AgentView:
        log = logs.get_log(tx)
        if log is None:
            raise NotFound(f"there is no agent {request.name}", "`cortex agent add` registers one")
        found = standing.agent(tx, log, request.name, now)
        return AgentView(
            name=found.name,
            level=found.level,
            reputation=found.reputation,
            weight=found.weight,
            evidence_for=found.evidence_for,
            evidence_against=found.evidence_against,
            registered=found.since,
            votes=_votes(tx, request.name, ctx.reach),
            keys=keys_of(tx, request.name),
            key_here=_custody_here(ctx, log, request.name),
            log=log.origin,
            entries=log.size,
            at=log.ts,
            admin=log.admin.hex(),
            vkey=log.vkey,
            policy=msgspec.to_builtins(policy.decode(log.policy)),
        )

    return await ctx.database.read(run)


def _custody_here(ctx: Context, log: Log, name: str) -> str | None:
    held = ctx.keyring.key_for(log.origin, name)
    return None if held is None else held.custody
