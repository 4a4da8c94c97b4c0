"""Operations on agents: register one, list them, and show one with the history of its reputation."""

import asyncio
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer
from cortex.errors import Conflict, Invalid, NotFound
from cortex.ops import fields, refuse_secrets
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Remote, Request, Steps, Tool, operation
from cortex.trust.ops.agents import key_creation, key_rotation, registration_notes, trust_level
from cortex.trust.ops.agents.trust_level import AgentChange, Globs, Level, Name, ShownKey, list_keys
from cortex.trust.votes import events, policy, reputation_history, standing, verdicts
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AgentRegistered
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import EventSigner, make_signer, sign
from cortex.trust.votes.log import Log
from cortex.trust.votes.reputation_history import Milestone

# The dashboard stops counting an agent's votes above this number, so that its pages do not slow down with the log.
DASHBOARD_VOTES_MAX = 500


class AddAgent(Request[AgentChange], frozen=True, kw_only=True):
    """Register an agent."""

    name: Name
    trust: (
        Annotated[Level, Meta(description="Trust level (default: standard, or untrusted without the admin key).")]
        | None
    ) = None
    key_out: Annotated[fields.KeyPath, Meta(description="Write the private key to this new file.")] | None = None
    key: (
        Annotated[fields.KeyPath, Meta(description="Register the existing key in this file, without moving it.")] | None
    ) = None
    projects: Globs = []

    def check(self) -> None:
        agent_keys.check_name(self.name)
        refuse_secrets.check_agent(self.name)
        trust_level.check_globs(self.projects)
        if self.key is not None and self.key_out is not None:
            raise Invalid(
                "key and key_out cannot be used together", "pass key for an existing key, or key_out to create one"
            )


@operation(
    "agent.add",
    effect="write",
    runs_on="server",
    order="consensus",
    method="add_agent",
    cli=(Cli("agent add NAME"),),
    http=("POST /v1/agents",),
    access=Access(scope="admin", allows_tokens=False),
    remote=Remote(on_client="signing", on_device="refuse"),
)
async def add(ctx: Context, request: AddAgent) -> AgentChange:
    """Register an agent with its own signing key.

    The key is created unless you pass one. If the admin key is available, the agent gets the trust level `standard`.
    Otherwise it is untrusted until an admin vouches for it. An unregistered agent is registered by its first vote, with
    a key that Cortex holds.
    """
    async with registration_notes.ensure_votes_log(ctx) as first_use_notes:
        change = await _add(ctx, request)
    return msgspec.structs.replace(change, notes=[*first_use_notes, *change.notes])


async def _add(ctx: Context, request: AddAgent) -> AgentChange:
    log = await ctx.database.read(lambda tx: _require_unused_name(tx, request.name))
    admin = await _find_vouching_key(ctx, request.trust)
    if request.key is not None:
        path = fields.parse_path(request.key)
        imported = await asyncio.to_thread(agent_keys.import_key, path, request.name, log.origin)
        return await _register(ctx, request, log, admin, make_signer(imported, "agent", path))
    if request.key_out is not None:
        path = fields.parse_path(request.key_out)
    else:
        path = agent_keys.get_agent_path(ctx.settings.home, log.origin, request.name)
    # Derive the key. A remote caller never receives it, and may connect to another cluster member next time.
    stays_on_node = request.key_out is None and ctx.caller.grant.key is not None
    new = ctx.keyring.derive_key(log.origin, request.name) if stays_on_node else None
    # Reuse a key that an earlier, failed attempt left behind.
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
        projects=trust_level.normalize_globs(request.projects, trust_level.ALL),
        trust=request.trust or ("untrusted" if admin is None else "standard"),
        v=events.VERSION,
    )
    signed = sign(event, key, *([] if admin is None else [admin]))
    change = await ctx.journal.commit_events(lambda tx: trust_level.propose(at, signed, "registered", key.path))
    ctx.keyring.forget()
    return change


def _require_unused_name(tx: Tx, name: str) -> Log:
    """Return the log. Raises Conflict if the name is taken (ignoring case), before any key is created."""
    taken = verdicts.find_agent_like(tx, name)
    if taken is not None:
        raise Conflict(
            f"agent {taken} already exists",
            f"choose another name, or add a key to it with `cortex agent key {taken} --out FILE`",
        )
    return logs.require_log(tx)


async def _find_vouching_key(ctx: Context, trust: str | None) -> EventSigner | None:
    """Return the admin key, or None if it is not used. Raises Forbidden if `trust` requires a missing admin key."""
    if trust == "untrusted":
        return None
    return (
        await key_rotation.find_usable_admin_key(ctx) if trust is None else (await key_rotation.load_admin_key(ctx))[1]
    )


class AgentSummary(Result, frozen=True, kw_only=True):
    """An agent in a list. `weight` is the weight of its next vote, and `custody` says who holds its valid keys."""

    name: str
    level: str
    reputation: float
    weight: float
    votes: int
    keys: int
    custody: Annotated[str | None, Meta(description="agent, server (Cortex signs for it) or both.")]


class AgentList(Result, frozen=True, kw_only=True):
    """The agents of the vote ledger, by name."""

    origin: str | None
    agents: list[AgentSummary]
    next: Annotated[str | None, Meta(description="The `cursor` for the next page.")]


class ListAgents(Request[AgentList], frozen=True, kw_only=True):
    """List agents."""

    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: (
        Annotated[
            str,
            fields.pattern(fields.AGENT, "the unchanged `next` of the previous page", "`next` from the previous page."),
        ]
        | None
    ) = None
    consistency: Consistency = "local"


@operation(
    "agent.list",
    effect="read",
    runs_on="server",
    method="list_agents",
    cli=(Cli("agent list"),),
    mcp=Tool("trust", title="List the agents that vote"),
    http=("GET /v1/agents",),
    access=Access(confined=True),
    steps=Steps(following="none"),
    remote=Remote(on_device="ask_hub"),
)
async def list_agents(ctx: Context, request: ListAgents) -> AgentList:
    """List agents with their trust, reputation and vote weight."""
    now = ctx.now()
    within, patterns = ctx.reach.to_sql("p.name")
    # A caller with access to only some projects sees only the agents that voted in those projects.
    voted_in_projects = (
        "AND EXISTS (SELECT 1 FROM vote_current AS c JOIN fact AS f ON f.id = c.fact"
        f" JOIN project AS p ON p.id = f.project_id WHERE c.agent = vote_agent.name AND {within})"
    )
    visible = "" if ctx.caller.grant.has_all_projects else voted_in_projects

    def run(tx: Tx) -> AgentList:
        log = logs.get_log(tx)
        if log is None:
            return AgentList(origin=None, agents=[], next=None)
        rows: list[Any] = tx.execute(
            f"SELECT name FROM vote_agent WHERE name > :after {visible} ORDER BY name LIMIT :most",
            {**patterns, "after": request.cursor or "", "most": request.limit + 1},
        ).fetchall()
        names = [name for (name,) in rows[: request.limit]]
        next_cursor = names[-1] if len(rows) > request.limit else None
        return AgentList(
            origin=log.origin, agents=[_summarize_agent(ctx, tx, log, name, now) for name in names], next=next_cursor
        )

    return await ctx.database.read(run)


def _count_votes(ctx: Context, tx: Tx, name: str) -> int:
    """Count an agent's votes on current revisions in accessible projects. Skip withdrawn and revoked votes."""
    within, patterns = ctx.reach.to_sql("p.name")
    limit = DASHBOARD_VOTES_MAX + 1 if ctx.caller.face == "dashboard" else -1
    return query_integer(
        tx,
        "SELECT count(*) FROM (SELECT 1 FROM vote_current AS c JOIN revision AS r ON r.fact_id = c.fact"
        " AND r.number = (SELECT max(number) FROM revision WHERE fact_id = c.fact)"
        " JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx AND t.digest = c.digest"
        " JOIN project AS p ON p.id = r.project_id"
        f" WHERE c.agent = :name AND c.vote <> 0 AND c.counted <> 0 AND {within} LIMIT :limit)",
        {**patterns, "name": name, "limit": limit},
    )


def _summarize_agent(ctx: Context, tx: Tx, log: Log, name: str, now: str) -> AgentSummary:
    agent = standing.read_agent_standing(tx, log, name, now)
    custodies = [key.custody for key in list_keys(tx, name) if key.until is None]
    return AgentSummary(
        name=name,
        level=agent.level,
        reputation=agent.reputation,
        weight=agent.weight,
        votes=_count_votes(ctx, tx, name),
        keys=len(custodies),
        custody="both" if len(set(custodies)) > 1 else next(iter(custodies), None),
    )


class AgentView(Result, frozen=True, kw_only=True):
    """An agent, its keys, and the values needed to sign events for this log on another machine."""

    name: str
    level: str
    reputation: float
    weight: float
    evidence_for: float
    evidence_against: float
    registered: str
    votes: int
    keys: list[ShownKey]
    key_here: Annotated[str | None, Meta(description="Custody of its key on this machine, if any: agent or server.")]
    log: Annotated[str, Meta(description="Origin of the vote ledger; the `log` field of each event.")]
    entries: Annotated[int, Meta(description="Length of the vote ledger.")]
    at: Annotated[str, Meta(description="Time of the log's last entry.")]
    admin: Annotated[str, Meta(description="The current admin key.")]
    vkey: Annotated[str, Meta(description="The key that signs checkpoints and promises.")]
    policy: Annotated[dict[str, Any], Meta(description="The current voting policy.")]


class ShowAgent(Request[AgentView], frozen=True, kw_only=True):
    """Show one agent."""

    name: Name
    consistency: Consistency = "local"


@operation(
    "agent.show",
    effect="read",
    runs_on="server",
    method="show_agent",
    cli=(Cli("agent show NAME"),),
    mcp=Tool("trust", title="Show one agent and its keys"),
    http=("GET /v1/agents/{name}",),
    steps=Steps(following="none"),
    remote=Remote(on_device="ask_hub"),
)
async def show(ctx: Context, request: ShowAgent) -> AgentView:
    """Show an agent's reputation, all its keys, and the log it signs for."""
    now = ctx.now()

    def run(tx: Tx) -> AgentView:
        log = logs.get_log(tx)
        if log is None:
            raise NotFound(f"unknown agent {request.name}", "register it with `cortex agent add`")
        agent = standing.read_agent_standing(tx, log, request.name, now)
        return AgentView(
            name=agent.name,
            level=agent.level,
            reputation=agent.reputation,
            weight=agent.weight,
            evidence_for=agent.evidence_for,
            evidence_against=agent.evidence_against,
            registered=agent.since,
            votes=_count_votes(ctx, tx, request.name),
            keys=list_keys(tx, request.name),
            key_here=_find_local_custody(ctx, log, request.name),
            log=log.origin,
            entries=log.size,
            at=log.ts,
            admin=log.admin.hex(),
            vkey=log.vkey,
            policy=msgspec.to_builtins(policy.decode(log.policy)),
        )

    return await ctx.database.read(run)


def _find_local_custody(ctx: Context, log: Log, name: str) -> str | None:
    key = ctx.keyring.find_key(log.origin, name)
    return None if key is None else key.custody


class AgentHistory(Result, frozen=True, kw_only=True):
    """An agent's reputation from its registration until now, oldest first."""

    name: str
    points: list[Milestone]


class ReadAgentHistory(Request[AgentHistory], frozen=True, kw_only=True):
    """Read the history of an agent's reputation."""

    name: Name
    consistency: Consistency = "local"


@operation(
    "agent.history",
    effect="read",
    runs_on="server",
    method="agent_history",
    http=("GET /v1/agents/{name}/history",),
    steps=Steps(following="none"),
    remote=Remote(on_device="ask_hub"),
)
async def history(ctx: Context, request: ReadAgentHistory) -> AgentHistory:
    """Show an agent's reputation by day: gains, losses, decay and changes of trust."""
    now = ctx.now()

    def run(tx: Tx) -> AgentHistory:
        name = verdicts.require_agent(tx, request.name).name
        log = logs.get_log(tx)
        return AgentHistory(
            name=name, points=[] if log is None else reputation_history.build_reputation_history(tx, log, name, now)
        )

    return await ctx.database.read(run)
