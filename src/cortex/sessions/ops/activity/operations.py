"""The operations that list agent sessions and the texts of their facts, and the list of all activity operations."""

import asyncio
from functools import partial

from msgspec import structs

from cortex.base import excerpts, limits, token_count
from cortex.base.quoting import abridge
from cortex.db.connect import Tx
from cortex.memory.gate import gated
from cortex.memory.gate.labels import list_doubts
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.projects import projects
from cortex.memory.versions import replacements, slots
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Operation, Private, Remote, Terminal, operation
from cortex.sessions.activity.joining import JoinedSession
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.ops.activity import deliveries, sessions
from cortex.sessions.ops.activity.clients import list_clients, sort_clients
from cortex.sessions.ops.activity.model import (
    Activity,
    ClientActivity,
    FactState,
    ListActivity,
    LookUpToldFacts,
    ToldFact,
    ToldFacts,
    ToldRevision,
)

TOLD_CHARS_MAX = limits.RECALL_FACT_CHARS


@operation(
    "activity.facts",
    effect="read",
    runs_on="project",
    method="activity_facts",
    positional=("revisions",),
    http=("POST /v1/activity/facts",),
    access=Access(confined=True),
    private=Private(route="shown_facts"),
    example={"revisions": [{"id": "019b7a3c-52e1-7d40-9a6b-1c0e4f3a9c2e", "revision": 1}]},
)
async def look_up_told_facts(ctx: Context, request: LookUpToldFacts) -> ToldFacts:
    """Look up fact revisions that an agent was shown, with their present state.

    Hooks record only fact ids, on the client's machine. A client that uses a server calls this to get the texts.
    """
    reader = ctx.describe_reader("maintenance").admit_turns()
    fact_ids = {revision.id for revision in request.revisions}

    def read(tx: Tx) -> ToldFacts:
        now = compute_effective_now(tx, ctx.now())
        histories = {fact_id: gated.read_history(tx, reader, fact_id) for fact_id in fact_ids}
        return ToldFacts(facts=[_describe_revision(tx, ctx, histories[one.id], one, now) for one in request.revisions])

    return await ctx.database.read(read)


def _describe_revision(tx: Tx, ctx: Context, history: list[Fact], wanted: ToldRevision, now: str) -> ToldFact | None:
    if not history:
        return None
    shown = _find_revision(history, wanted)
    latest = history[-1]
    state, successor = _read_state(tx, ctx, shown or latest, latest, now)
    fact = ToldFact(
        id=latest.id,
        revision=wanted.revision,
        project=latest.project,
        type=latest.type,
        content="",
        tokens=0,
        state="unknown",
        replaced_by=successor,
        private=ctx.settings.is_private_file,
        caveats=[] if state == "false" else list_doubts(latest),
    )
    if shown is None:
        return fact
    sent = excerpts.join_spans(shown.content, excerpts.merge_spans(wanted.spans)) if wanted.spans else shown.content
    content = abridge(sent, TOLD_CHARS_MAX)
    tokens = token_count.count(sent)
    return structs.replace(fact, revision=shown.revision, type=shown.type, content=content, tokens=tokens, state=state)


def _find_revision(history: list[Fact], wanted: ToldRevision) -> Fact | None:
    """Find a revision, preferably by time: a sync may renumber revisions, and a restore reuses numbers."""
    if not wanted.revision:
        return next((fact for fact in reversed(history) if fact.recorded_at <= wanted.at), history[0])
    same_time = [fact for fact in history if fact.recorded_at == wanted.recorded_at]
    numbered = (fact for fact in same_time or history if fact.revision == wanted.revision)
    if same_time:
        return next(numbered, same_time[-1])
    return next((fact for fact in numbered if not wanted.recorded_at or fact.recorded_at < wanted.recorded_at), None)


def _read_state(tx: Tx, ctx: Context, shown: Fact, latest: Fact, now: str) -> tuple[FactState, str | None]:
    """Return a revision's state, and its replacement's id if the caller may see that replacement."""
    if latest.retired_at is not None:
        return "retracted", None
    if replacements.read_link(latest) is not None:
        successor = replacements.find_successor(tx, latest, ctx.reach)
        return "replaced", successor.id if successor else None
    if latest.valid_until is not None and latest.valid_until <= now:
        return "expired", None
    holder = slots.find_current_id(tx, latest.project, latest.key, now, None)
    if holder not in (None, latest.id) and latest.valid_from <= now:
        return "replaced", holder
    if any(is_resolved_false(fact) for fact in (shown, latest) if fact.content == shown.content):
        return "false", None
    return "current" if shown.content == latest.content else "revised", None


@operation(
    "activity.list",
    effect="read",
    runs_on="project",
    method="activity",
    cli=(Cli("activity [SESSION]"),),
    http=("GET /v1/activity",),
    access=Access(confined=True),
    remote=Remote(on_client="activity"),
    terminal=Terminal(step="activity"),
)
async def list_activity(ctx: Context, request: ListActivity) -> Activity:
    """Show which facts your agents received.

    Lists recent agent sessions with their titles and fact and token counts. For a single session, shows the briefing,
    the facts that hooks and tools added, and the facts that the agent stored or changed. It can also list who received
    one fact, or the facts that nobody received. On a server, only admins see other people's agents.
    """
    joined = await read_visible_sessions(ctx)
    if request.fact or request.unused:
        return await deliveries.report_reach(ctx, request, joined)
    return await describe_activity(ctx, request, joined)


async def describe_activity(ctx: Context, request: ListActivity, joined: list[JoinedSession]) -> Activity:
    # Use `ctx.call`, so that the owner's lookups include the private database.
    described = await sessions.describe_sessions(joined, request, partial(ctx.call, decoded=True))
    grant = ctx.caller.grant
    if grant.key is None:
        described = await asyncio.to_thread(sessions.add_recent_titles, described, ctx.settings)
    if grant.has_all_projects and grant.sign_in is None and grant.allows("admin"):
        clients = await asyncio.to_thread(list_clients, ctx.settings)
    else:
        clients = _list_session_clients(joined)
    activity = sessions.build_activity(described, clients, request)
    return sessions.add_other_clients(activity, request, (one.events[0].client for one in joined))


async def read_visible_sessions(ctx: Context) -> list[JoinedSession]:
    is_visible = partial(deliveries.may_see, ctx.caller.grant)
    joined = await sessions.read_sessions(ActivityRecord.locate(ctx.settings), ctx.reach, is_visible)
    return joined if ctx.caller.grant.key is None else await _drop_unshared(ctx, joined)


async def _drop_unshared(ctx: Context, joined: list[JoinedSession]) -> list[JoinedSession]:
    """Drop the owner's sessions if their project is not in the shared database. Such project names are private."""
    names = {one.events[0].project for one in joined}
    shared = await ctx.database.read(partial(projects.keep_with_facts, names=names))
    return [one for one in joined if one.events[0].project in shared or any(event.has_key for event in one.events)]


def _list_session_clients(joined: list[JoinedSession]) -> list[ClientActivity]:
    """List the clients of these sessions.

    The machine-wide records of installation and last use are not read, because they cover all projects and people.
    """
    last_used = {
        event.agent if event.has_key else event.client: event.at
        for event in sorted((event for session in joined for event in session.events), key=lambda event: event.at)
    }
    return sort_clients(ClientActivity(name=name, installed=False, last_used_at=at) for name, at in last_used.items())


OPERATIONS: tuple[Operation, ...] = (list_activity, look_up_told_facts)
