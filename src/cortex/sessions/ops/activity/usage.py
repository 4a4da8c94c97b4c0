"""The dashboard's reads of the activity record. Like those in `facts.browse`, they are variants of `fact.list`.

Unlike `activity.list`, they include a server's remote sessions, which a client would list again as its own.
"""

import asyncio
from collections import Counter, defaultdict
from functools import partial

from msgspec import Struct, structs

from cortex.memory.ops.facts.browse import declare_listing
from cortex.memory.ops.facts.read import ListFacts
from cortex.ops.context import Context
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.activity.joining import JoinedSession
from cortex.sessions.kept import kept_sessions
from cortex.sessions.ops.activity import deliveries, sessions
from cortex.sessions.ops.activity.clients import sort_clients
from cortex.sessions.ops.activity.model import Activity, ClientActivity, ListActivity, ToldFact
from cortex.sessions.ops.activity.operations import describe_activity
from cortex.sessions.ops.activity.remote_sessions import KnownSessions, read_known_sessions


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
    joined, _, extract = await read_known_sessions(ctx)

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
    known = await read_known_sessions(ctx)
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
    joined, _, extract = await read_known_sessions(ctx, request.fact_id)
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
