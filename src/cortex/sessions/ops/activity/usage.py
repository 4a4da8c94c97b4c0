"""The dashboard's reads of the activity record. Like those in `facts.browse`, they are variants of `fact.list`.

Unlike `activity.list`, they include a server's remote sessions, which a client would list again as its own.
"""

import asyncio
import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

from msgspec import Struct, structs

from cortex.base import times
from cortex.db.connect import Tx
from cortex.memory.ops.facts.browse import declare_listing
from cortex.memory.ops.facts.read import ListFacts
from cortex.ops.context import Context
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.activity.events import RecordedEvent, name_session
from cortex.sessions.activity.joining import IDLE_SECONDS, JoinedSession
from cortex.sessions.kept import kept_sessions
from cortex.sessions.ops.activity import deliveries, sessions
from cortex.sessions.ops.activity.clients import sort_clients
from cortex.sessions.ops.activity.deliveries import RecordExtract
from cortex.sessions.ops.activity.model import Activity, ClientActivity, ListActivity, ToldFact
from cortex.sessions.ops.activity.operations import describe_activity, read_visible_sessions
from cortex.settings.project_detection import USER

# Sessions are built from about this much of the newest entries. A busy server's record is sixteen times as large.
RECENT_BYTES = 4 << 20

_PROJECTS = (
    "SELECT r.fact_id, p.name FROM json_each(?) AS sent CROSS JOIN revision AS r ON r.fact_id = sent.value"
    " AND r.number = 1 CROSS JOIN project AS p ON p.id = r.project_id"
)


class ReadUse(ListFacts, frozen=True, kw_only=True):
    """Count the recipients of each fact. The result depends on the API key, so `viewer` names it for caches."""

    viewer: str | None


class FactUse(Struct, frozen=True):
    """The number of sessions that received each fact, and the project and last time of each session.

    `gaps` are the reasons why deliveries may be missing.
    """

    recipients: Counter[str]
    sessions: list[tuple[str, str]]
    recorded_since: str | None
    gaps: list[str]


class ReadSessions(ListFacts, frozen=True, kw_only=True):
    """List agent sessions."""

    query: ListActivity


class ListedSessions(Struct, frozen=True):
    """Sessions, and the person behind each one that used an API key. `remote` has those that a server inferred."""

    activity: Activity
    people: dict[str, str] = {}
    remote: frozenset[str] = frozenset()


class ReadFactSessions(ListFacts, frozen=True, kw_only=True):
    """List the sessions that received or changed a fact, which the caller has already read."""

    fact_id: str
    fact_project: str


class FactSessions(Struct, frozen=True):
    """A fact's deliveries, and the agent of each session that stored or changed it, oldest first.

    `episodes` has the episode of each of these sessions that the caller can open, or None if it has none.
    """

    activity: Activity
    writers: dict[str, str]
    episodes: dict[str, ToldFact | None]


def identify_recipient(person: str, session: str | None, agent: str) -> tuple[str, str]:
    """Return what counts as one session. A client's hooks and its tools use different agent names."""
    return person, session or identify_client(agent)


@declare_listing
async def read_use(ctx: Context, request: ReadUse) -> FactUse:
    joined, _, extract = await _read_known_sessions(ctx)

    def count() -> Counter[str]:
        received = defaultdict[tuple[str, str], set[str]](set)
        for session, event in extract.events:
            recipient = identify_recipient(event.person_name, session, deliveries.name_agent(event))
            received[recipient].update(ref.id for ref in event.shown)
        return Counter(fact_id for fact_ids in received.values() for fact_id in fact_ids)

    ends = [(session.events[0].project, session.events[-1].at) for session in joined]
    return FactUse(await asyncio.to_thread(count), ends, extract.begins_at, extract.gaps)


@declare_listing
async def read_sessions(ctx: Context, request: ReadSessions) -> ListedSessions:
    known = await _read_known_sessions(ctx)
    activity = await describe_activity(ctx, request.query, known.joined)
    people = {session.id: session.events[0].person_name for session in known.joined}
    return ListedSessions(
        structs.replace(activity, clients=_add_clients(activity.clients, known)), people, known.remote
    )


def _add_clients(clients: list[ClientActivity], known: KnownSessions) -> list[ClientActivity]:
    """Add the clients on other machines, including those without a session. Each is listed once, by its plain name."""
    remote = [event for _, event in known.extract.events if not event.is_shown]
    last_used = {identify_client(event.client): event.at for event in remote}
    aliases = {event.agent for event in remote} - last_used.keys()
    merged = {client.name: client for client in clients if client.name not in aliases}
    for name, at in last_used.items():
        client = merged.get(name) or ClientActivity(name=name, installed=False, last_used_at=None)
        merged[name] = structs.replace(client, last_used_at=max(at, client.last_used_at or ""))
    return sort_clients(merged.values())


@declare_listing
async def read_fact_sessions(ctx: Context, request: ReadFactSessions) -> FactSessions:
    joined, _, extract = await _read_known_sessions(ctx, request.fact_id)
    activity = await deliveries.describe_reach(ctx, extract, request.fact_project, request.fact_id, None)
    assert activity.reach is not None, "the request names a fact"
    writers = {
        session.id: deliveries.name_agent(event)
        for session in reversed(joined)
        for event in session.events
        if any(ref.id == request.fact_id for ref in event.changed)
    }
    wanted = {*writers, *(delivery.session for delivery in activity.reach.deliveries)}
    episodes = await _find_episodes(ctx, [session for session in joined if session.id in wanted])
    return FactSessions(activity, writers, episodes)


async def _find_episodes(ctx: Context, joined: list[JoinedSession]) -> dict[str, ToldFact | None]:
    captured = [
        (session.id, sessions.name_revision(ref, event))
        for session in joined
        for event in session.events
        for ref in event.changed
        if event.kind == "capture"
    ]
    facts = await sessions.look_up_all((revision for _, revision in captured), partial(ctx.call, decoded=True))
    episodes: dict[str, ToldFact | None] = {session.id: None for session in joined}
    for session_id, revision in captured:
        fact = facts[revision]
        if fact is not None and fact.type == kept_sessions.TYPE and fact.state != "retracted":
            episodes[session_id] = fact
    return episodes


# The sessions of agents on other machines, which a server knows from its record of sent facts. That record names a
# hook's session, but not a tool call's, and no project. Both are inferred here.


class KnownSessions(NamedTuple):
    """The sessions that a caller may see, latest first, and their deliveries. `remote` has the ids of inferred ones."""

    joined: list[JoinedSession]
    remote: frozenset[str]
    extract: RecordExtract


async def _read_known_sessions(ctx: Context, fact_id: str | None = None) -> KnownSessions:
    """Read the recent sessions. With `fact_id`, the extract also has all earlier deliveries of that fact."""
    local = await read_visible_sessions(ctx)
    extract = await deliveries.read_full_extract(ctx, local, None, fact_id, RECENT_BYTES)
    if extract.complete_since and fact_id is None:
        extract.begins_at = max(extract.begins_at or "", extract.complete_since)
        extract.gaps.append(
            "The server's record is too large to count completely. A fact's page has all its recipients."
        )
    sent = await _add_projects(ctx, [event for _, event in extract.events if event.has_key])

    def join() -> KnownSessions:
        own = [(session, event) for session, event in extract.events if not event.has_key]
        extract.events = own + [(session or event.source, event) for session, event in _name_sessions(sent)]
        # The record of sessions has a fuller copy of each call from an MCP client of this server.
        recent = [event for event in sent if not event.is_shown and event.at >= extract.complete_since]
        joined, remote = _join_sessions(local, recent)
        latest_first = sorted([*joined, *remote], key=lambda session: session.events[-1].at, reverse=True)
        return KnownSessions(latest_first, frozenset(session.id for session in remote), extract)

    return await asyncio.to_thread(join)


async def _add_projects(ctx: Context, events: list[RecordedEvent]) -> list[RecordedEvent]:
    """Give each event the project of most of its facts. Drop the events that the caller may not see there."""
    if not events:
        return []

    def read(tx: Tx) -> list[RecordedEvent]:
        fact_ids = {ref.id for event in events for ref in event.shown}
        rows: Any = tx.execute(_PROJECTS, (json.dumps(list(fact_ids)),))
        projects = {fact_id: project for fact_id, project in rows if ctx.reach.includes(project)}
        placed = []
        for event in events:
            counts = Counter(projects[ref.id] for ref in event.shown if ref.id in projects)
            if counts:
                _, _, project = max((name != USER, count, name) for name, count in counts.items())
                placed.append(structs.replace(event, project=project))
        return [event for event in placed if deliveries.may_see(ctx.caller.grant, event)]

    return await ctx.database.read(read)


def _name_sessions(events: Iterable[RecordedEvent]) -> Iterator[tuple[str, RecordedEvent]]:
    """Yield each event, oldest first, with its session's id or "". A tool call joins its client's latest session."""
    latest: dict[tuple[str | None, str], tuple[str, str]] = {}
    for event in sorted(events, key=lambda event: event.at):
        sender = event.person, identify_client(event.client)
        session, last_at = latest.get(sender, ("", event.at))
        if event.kind != "tool":
            # A client chooses the source, so the id includes the person. A hook with --no-keep has no source.
            session = event.source and name_session((event.person, event.source))
        elif times.to_micros(event.at) - times.to_micros(last_at) > IDLE_SECONDS * 1_000_000:
            session = ""
        latest[sender] = session, event.at
        yield session, event


def _join_sessions(
    local: list[JoinedSession], sent: list[RecordedEvent]
) -> tuple[list[JoinedSession], list[JoinedSession]]:
    """Return the local sessions without the calls that belong to a remote one, and the remote sessions."""
    calls = [event for session in local if session.events[0].has_key for event in session.events]
    remote: dict[str, JoinedSession] = {}
    moved = set()
    for name, event in _name_sessions([*sent, *calls]):
        if name:
            remote.setdefault(name, JoinedSession(name)).events.append(event)
            moved.add(id(event))
    rest = [JoinedSession(one.id, [event for event in one.events if id(event) not in moved]) for one in local]
    return [session for session in rest if session.events], list(remote.values())
