"""The sessions of agents on other machines, which a server knows from its record of sent facts.

That record names a hook's session, but not a tool call's, and no project. Both are inferred here.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx
from cortex.ops.context import Context
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.activity.events import RecordedEvent, name_session
from cortex.sessions.activity.joining import IDLE_SECONDS, JoinedSession
from cortex.sessions.ops.activity import deliveries
from cortex.sessions.ops.activity.deliveries import RecordExtract
from cortex.sessions.ops.activity.operations import read_visible_sessions
from cortex.settings.project_detection import USER

# Sessions are built from about this much of the newest entries. A busy server's record is sixteen times as large.
RECENT_BYTES = 4 << 20

_PROJECTS = (
    "SELECT r.fact_id, p.name FROM json_each(?) AS sent CROSS JOIN revision AS r ON r.fact_id = sent.value"
    " AND r.number = 1 CROSS JOIN project AS p ON p.id = r.project_id"
)


class KnownSessions(NamedTuple):
    """The sessions that a caller may see, latest first, and their deliveries. `remote` has the ids of inferred ones."""

    joined: list[JoinedSession]
    remote: frozenset[str]
    extract: RecordExtract


async def read_known_sessions(ctx: Context, fact_id: str | None = None) -> KnownSessions:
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
