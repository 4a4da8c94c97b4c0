"""The activity record when using a server. Hooks are recorded on this machine, and tool calls on the server."""

import asyncio

from msgspec import structs

from cortex.admin.database_file import Status
from cortex.base import times
from cortex.base.request_base import Run
from cortex.base.system.machine import build_local_agent_name
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.ops.facts.read import ShowFact
from cortex.ops.permissions import EVERYTHING
from cortex.sessions.activity.joining import IDLE_SECONDS, JoinedSession
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.ops.activity import deliveries, sessions
from cortex.sessions.ops.activity.clients import list_clients, sort_clients
from cortex.sessions.ops.activity.model import (
    SESSIONS_MAX,
    Activity,
    ActivityEvent,
    AgentSession,
    ClientActivity,
    FactReach,
    ListActivity,
    LookUpToldFacts,
    ToldRevision,
)
from cortex.settings import Settings


async def merge_activity(settings: Settings, call: Run, send: Run, request: ListActivity) -> Activity:
    """List the sessions of both records. `call` runs a request through the pipeline, and `send` on the server only."""
    record = ActivityRecord.locate(settings)
    joined = await sessions.read_sessions(record, EVERYWHERE)
    await sessions.remove_forgotten(record, joined, call)
    if request.fact:
        return await _merge_deliveries(record, joined, call, send, request)
    if request.unused:
        return await send(request)
    is_named = request.session not in (None, sessions.LAST)
    # The server records a session under a different id. If the session is old, it is not among the latest ones.
    wide = ListActivity(client=request.client, limit=SESSIONS_MAX if is_named else request.limit, full=True)
    on_node = await send(wide)
    merged = _merge_sessions(await sessions.describe_sessions(joined, wide, call), on_node.sessions)
    merged = await asyncio.to_thread(sessions.add_recent_titles, merged, settings)
    clients = _merge_clients(await asyncio.to_thread(list_clients, settings), on_node.clients)
    if is_named:
        merged = [session for session in merged if session.id == request.session]
    activity = sessions.build_activity(merged, clients, request)
    recorded = [*(one.events[0].client for one in joined), *on_node.other_clients]
    activity = sessions.add_other_clients(activity, request, recorded)
    return structs.replace(activity, more=request.session is None and (activity.more or on_node.more))


async def _merge_deliveries(
    record: ActivityRecord, joined: list[JoinedSession], call: Run, send: Run, request: ListActivity
) -> Activity:
    """Join the server's deliveries with this machine's, which say what its agents really saw."""
    fact_id = (await call(ShowFact(id=str(request.fact)))).id
    extract = await asyncio.to_thread(deliveries.extract_sessions, record, joined, request.since)
    own = await deliveries.list_deliveries(extract, fact_id, EVERYTHING, call)
    local = FactReach(
        fact=fact_id, deliveries=own, unused=[], recorded_since=extract.begins_at, only_own=True, gaps=extract.gaps
    )
    (told,) = (await call(LookUpToldFacts(revisions=[ToldRevision(id=fact_id)]))).facts
    if told is None or told.private:  # the server must not learn a private fact's id
        return local.to_activity()
    remote = await send(structs.replace(request, fact=fact_id))
    assert remote.reach is not None, "the request names a fact"
    known = set() if local.gaps else {session.id for session in joined}
    others = [one for one in remote.reach.deliveries if not (one.is_own and one.session in known)]
    merged = structs.replace(remote.reach, deliveries=[*own, *others]).to_activity()
    return structs.replace(merged, more=merged.more or remote.more)


async def add_local_clients(settings: Settings, status: Status) -> Status:
    clients = _merge_clients(await asyncio.to_thread(list_clients, settings), status.clients)
    last = max(filter(None, [status.last_activity_at, *(client.last_used_at for client in clients)]), default=None)
    return structs.replace(status, clients=clients, last_activity_at=last)


def _merge_sessions(local: list[AgentSession], on_node: list[AgentSession]) -> list[AgentSession]:
    """Assign each tool call to the most recently active earlier session of the same agent and project."""
    events = {session.id: list(session.events) for session in local}
    others = []
    for session in on_node:
        same = [one for one in local if (one.agent, one.project) == (session.agent, session.project)]
        rest: list[ActivityEvent] = []
        for event in session.events:
            host = (
                _find_session_of_call(event, {one.id: events[one.id] for one in same}) if event.kind == "tool" else None
            )
            (rest if host is None else events[host]).append(event)
        if rest:
            others.append(session if len(rest) == len(session.events) else _replace_events(session, rest))
    merged = [*(_replace_events(session, events[session.id]) for session in local), *others]
    return sorted(merged, key=lambda session: session.last_at, reverse=True)


def _find_session_of_call(call: ActivityEvent, candidates: dict[str, list[ActivityEvent]]) -> str | None:
    earliest = times.add_seconds(call.at, seconds=-IDLE_SECONDS)
    before = [(one.at, name) for name, events in candidates.items() for one in events if earliest <= one.at <= call.at]
    return max(before)[1] if before else None


def _replace_events(session: AgentSession, events: list[ActivityEvent]) -> AgentSession:
    ordered = sorted(events, key=lambda event: event.at)
    return sessions.summarize_session(session.id, session.client, session.agent, session.project, ordered)


def _merge_clients(local: list[ClientActivity], on_node: list[ClientActivity]) -> list[ClientActivity]:
    """Merge the local clients with those that the server has seen. The server lists API callers by agent name."""
    merged = {client.name: client for client in local}
    own_agents = {build_local_agent_name(client.name): client.name for client in local}
    for client in on_node:
        if client.last_used_at is None:
            continue
        name = own_agents.get(client.name, client.name)
        known = merged.get(name) or structs.replace(client, installed=False)
        merged[name] = structs.replace(known, last_used_at=max(known.last_used_at or "", client.last_used_at))
    return sort_clients(merged.values())
