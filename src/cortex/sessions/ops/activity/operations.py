"""The operation that lists agent sessions, and the list of all activity operations."""

import asyncio
from functools import partial

from cortex.memory.projects import projects
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Operation, Remote, Terminal, operation
from cortex.sessions.activity.joining import JoinedSession
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.ops.activity import deliveries, sessions
from cortex.sessions.ops.activity.clients import list_clients, sort_clients
from cortex.sessions.ops.activity.model import Activity, ClientActivity, ListActivity
from cortex.sessions.ops.activity.told_facts import look_up_told_facts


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
