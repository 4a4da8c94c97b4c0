"""Conversion of recorded events into agent sessions with fact texts and totals."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress

from msgspec import structs

from cortex.errors import NotFound, Unavailable
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.agent_names import find_holder_name
from cortex.sessions.activity.events import FactRef, RecordedEvent, name_hook_session
from cortex.sessions.activity.joining import JoinedSession, join_sessions
from cortex.sessions.activity.record import KEEP_DAYS, ActivityRecord
from cortex.sessions.kept import kept_sessions, recent_sessions
from cortex.sessions.ops.activity.model import (
    EVENTS_MAX,
    LOOKUPS_MAX,
    SPANS_MAX,
    Activity,
    ActivityEvent,
    ActivityTotal,
    AgentSession,
    ClientActivity,
    ListActivity,
    LookUpToldFacts,
    ToldFact,
    ToldFacts,
    ToldRevision,
)
from cortex.settings import Settings

LAST = "last"

type LookUp = Callable[[LookUpToldFacts], Awaitable[ToldFacts]]


async def read_sessions(
    record: ActivityRecord, reach: ProjectAccess, is_visible: Callable[[RecordedEvent], bool] | None = None
) -> list[JoinedSession]:
    """Read the sessions in the projects that the caller may access, most recent first. Raises Unavailable."""

    def read() -> list[JoinedSession]:
        events = filter(is_visible, record.read_events())
        return join_sessions([event for event in events if reach.includes(event.project)])

    try:
        return await asyncio.to_thread(read)
    except OSError as error:
        raise Unavailable(
            f"cannot read {record.folder}: {error.strerror}", "check its permissions, or delete it"
        ) from None


async def describe_sessions(
    joined: Sequence[JoinedSession], request: ListActivity, look_up: LookUp
) -> list[AgentSession]:
    """Describe the requested sessions with all their events. Include one extra session to signal that more exist."""
    sessions: list[AgentSession] = []
    for session in joined:
        first = session.events[0]
        agent = next((event.agent for event in session.events if event.kind == "tool"), first.agent)
        names = (None, first.client, agent, find_holder_name(agent))
        if request.session not in (None, LAST, session.id) or request.client not in names:
            continue
        facts = await look_up_all(
            [revision for event in session.events for revision in _list_revisions(event)], look_up
        )
        if events := [shown for event in session.events if (shown := _describe_event(event, facts))]:
            sessions.append(summarize_session(session.id, first.client, agent, first.project, events))
        if len(sessions) > (0 if request.session else request.limit):
            break
    return sessions


async def look_up_all(revisions: Iterable[ToldRevision], look_up: LookUp) -> dict[ToldRevision, ToldFact | None]:
    unique = list(dict.fromkeys(revisions))
    facts = list[ToldFact | None]()
    for start in range(0, len(unique), LOOKUPS_MAX):
        facts += (await look_up(LookUpToldFacts(revisions=unique[start : start + LOOKUPS_MAX]))).facts
    return dict(zip(unique, facts, strict=True))


def summarize_session(name: str, client: str, agent: str, project: str, events: list[ActivityEvent]) -> AgentSession:
    """Build a session with the totals of its events, which must be in time order."""
    changed = {fact.id: fact.tokens for event in events for fact in event.changed}
    changes = sum(bool(event.changed) for event in events)
    episode = find_saved_episode(events)
    return AgentSession(
        id=name,
        title=kept_sessions.read_title(episode.content) if episode else "",
        client=client,
        agent=agent,
        project=project,
        started_at=events[0].at,
        last_at=events[-1].at,
        tokens=sum(event.tokens for event in events),
        briefing=_sum_events(events, "briefing", "map"),
        prompts=_sum_events(events, "prompt", "edit"),
        tools=_sum_events(events, "tool"),
        changes=ActivityTotal(events=changes, facts=len(changed), tokens=sum(changed.values())),
        events=events,
    )


def saves_episode(event: ActivityEvent) -> bool:
    return event.kind == "capture" and all(fact.type == kept_sessions.TYPE for fact in event.changed)


def find_saved_episode(events: list[ActivityEvent]) -> ToldFact | None:
    saved = [fact for event in events if saves_episode(event) for fact in event.changed]
    return next((fact for fact in reversed(saved) if fact.state != "retracted"), None)


def add_recent_titles(sessions: list[AgentSession], settings: Settings) -> list[AgentSession]:
    """Name the sessions that have no episode yet. These titles quote prompts, so they are only for the owner."""
    titles = {}
    with suppress(OSError):  # The sessions are still worth listing.
        entries = (entry for entry in recent_sessions.read_sessions(settings.home) if entry.uses_memory(settings))
        titles = {name_hook_session(entry.session, entry.host, entry.project): entry.title for entry in entries}
    return [structs.replace(session, title=session.title or titles.get(session.id, "")) for session in sessions]


def build_activity(sessions: list[AgentSession], clients: list[ClientActivity], request: ListActivity) -> Activity:
    """Build the response. Raises NotFound if the requested session does not exist."""
    if request.session is None:
        listed = [_cut_events(one) if request.full else structs.replace(one, events=[]) for one in sessions]
        return Activity(sessions=listed[: request.limit], clients=clients, more=len(listed) > request.limit)
    if not sessions:
        hint = f"`cortex activity` lists the sessions of the last {KEEP_DAYS} days"
        raise NotFound(f"unknown agent session {request.session!r}", hint)
    return Activity(sessions=[_cut_events(sessions[0])], clients=clients)


def add_other_clients(activity: Activity, request: ListActivity, recorded: Iterable[str]) -> Activity:
    if activity.sessions or request.client is None:
        return activity
    return structs.replace(activity, other_clients=sorted(set(recorded) - {request.client}))


def _cut_events(session: AgentSession) -> AgentSession:
    if (omitted := len(session.events) - EVENTS_MAX) <= 0:
        return session
    events = [session.events[0], *session.events[omitted + 1 :]]
    return structs.replace(session, events=events, omitted_events=session.omitted_events + omitted)


def _sum_events(events: Sequence[ActivityEvent], *kinds: str) -> ActivityTotal:
    chosen = [event for event in events if event.kind in kinds]
    facts = {fact.id for event in chosen for fact in event.shown}
    pointers = {fact.id for event in chosen if event.are_pointers for fact in event.shown}
    tokens = sum(event.tokens for event in chosen)
    return ActivityTotal(events=len(chosen), facts=len(facts), tokens=tokens, pointers=len(pointers))


def name_revision(ref: FactRef, event: RecordedEvent) -> ToldRevision:
    at = "" if ref.revision else event.at
    return ToldRevision(
        id=ref.id, revision=ref.revision, recorded_at=ref.recorded_at, at=at, spans=ref.spans[:SPANS_MAX]
    )


def _list_revisions(event: RecordedEvent) -> list[ToldRevision]:
    return [name_revision(ref, event) for ref in (*event.shown, *event.changed)]


def _describe_event(event: RecordedEvent, facts: dict[ToldRevision, ToldFact | None]) -> ActivityEvent | None:
    """Describe an event, omitting facts that the caller may not see. Return None if all its facts are omitted."""
    shown, changed = (
        [fact for ref in refs if (fact := facts[name_revision(ref, event)])] for refs in (event.shown, event.changed)
    )
    if (event.changed and not changed) or (event.shown and not (shown or changed)):
        return None
    # The token count of the full reply would reveal the size of the hidden facts.
    is_complete = len(shown) + len(changed) == len(event.shown) + len(event.changed)
    tokens = event.tokens if is_complete else sum(fact.tokens for fact in shown)
    return ActivityEvent(
        at=event.at,
        kind=event.kind,
        tool=event.tool or None,
        tokens=tokens,
        shown=shown,
        changed=changed,
        are_pointers=event.are_pointers,
    )


async def remove_forgotten(record: ActivityRecord, joined: list[JoinedSession], call: LookUp) -> None:
    """Remove recorded facts that no longer exist on the server. The server does not list erased facts, so ask it."""
    named = (ref.id for session in joined for event in session.events for ref in (*event.shown, *event.changed))
    # No revision has this number, so the server sends no text.
    facts = await look_up_all((ToldRevision(id=one, revision=1 << 30) for one in named), call)
    try:
        await asyncio.to_thread(record.remove_facts, [revision.id for revision, fact in facts.items() if fact is None])
    except OSError as error:
        raise Unavailable(
            f"cannot change {record.folder}: {error.strerror}", "check its permissions, or delete it"
        ) from None
