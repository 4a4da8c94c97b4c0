"""The dashboard's reads of the activity record. Like those in `facts.browse`, they are variants of `fact.list`."""

import asyncio
from collections import Counter, defaultdict
from functools import partial

from msgspec import Struct

from cortex.memory import kept_sessions
from cortex.ops.activity import deliveries, sessions
from cortex.ops.activity.model import ToldFact
from cortex.ops.activity.operations import read_visible_sessions
from cortex.ops.context import Context
from cortex.ops.facts.browse import declare_listing
from cortex.ops.facts.read import ListFacts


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


class ReadSavedSessions(ListFacts, frozen=True, kw_only=True):
    """Look up some agent sessions."""

    session_ids: list[str]


class SavedSessions(Struct, frozen=True):
    """The episode of each session that the caller can open, or None if it has none."""

    episodes: dict[str, ToldFact | None]


@declare_listing
async def read_use(ctx: Context, request: ReadUse) -> FactUse:
    joined = await read_visible_sessions(ctx)
    extract = await deliveries.read_full_extract(ctx, joined, None, None)

    def count() -> Counter[str]:
        received = defaultdict[tuple[str, str], set[str]](set)
        for session, event in extract.events:
            recipient = event.person_name, session or deliveries.name_agent(event)
            received[recipient].update(ref.id for ref in event.shown)
        return Counter(fact_id for fact_ids in received.values() for fact_id in fact_ids)

    ends = [(session.events[0].project, session.events[-1].at) for session in joined]
    return FactUse(await asyncio.to_thread(count), ends, extract.begins_at, extract.gaps)


@declare_listing
async def read_saved_sessions(ctx: Context, request: ReadSavedSessions) -> SavedSessions:
    wanted = set(request.session_ids)
    joined = [session for session in await read_visible_sessions(ctx) if session.id in wanted]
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
    return SavedSessions(episodes)
