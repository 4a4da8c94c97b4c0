"""Who received a fact, and which facts nobody received. Both read the activity record and a server's own record."""

import asyncio
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain

from cortex.base import limits, times
from cortex.base.request_base import Run
from cortex.errors import Unavailable
from cortex.memory.gate.audience import OWNER
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.state_records import DEVICES
from cortex.ops.context import Context
from cortex.ops.permissions import Permissions
from cortex.sessions.activity.events import RecordedEvent
from cortex.sessions.activity.joining import JoinedSession
from cortex.sessions.activity.record import EVERYONE, REPEAT_SECONDS, ActivityRecord, decode_lines, find_first_kept_time
from cortex.sessions.ops.activity import sessions
from cortex.sessions.ops.activity.model import ROWS_MAX, Activity, FactDelivery, FactReach, ListActivity


@dataclass
class RecordExtract:
    """Events with the names of their sessions, and the limits of their record.

    A server's entries name no project. An admin of any project gets them all, so the reader must filter them.
    Before `complete_since`, only those that name the requested fact were read.
    """

    events: list[tuple[str, RecordedEvent]] = field(default_factory=list)
    begins_at: str | None = None
    gaps: list[str] = field(default_factory=list)
    complete_since: str = ""


def may_see(grant: Permissions, event: RecordedEvent) -> bool:
    """Check whether an event is the caller's own, or the caller is an admin of its project."""
    return grant.administers(event.project) or _is_own(grant, event)


def _is_own(grant: Permissions, event: RecordedEvent) -> bool:
    return grant.person == (event.person if event.has_key else OWNER)


async def report_reach(ctx: Context, request: ListActivity, joined: Sequence[JoinedSession]) -> Activity:
    """Answer a request with `fact` or `unused`. `joined` are the sessions of this machine that the caller may see."""
    fact = await ctx.call(ShowFact(id=request.fact)) if request.fact else None
    fact_id = fact.id if fact else None
    extract = await read_full_extract(ctx, joined, request.since, fact_id, 0 if fact_id else sys.maxsize)
    return await describe_reach(ctx, extract, fact.project if fact else ctx.caller.project, fact_id, request.since)


async def describe_reach(
    ctx: Context, extract: RecordExtract, project: str, fact_id: str | None, since: str | None
) -> Activity:
    """List the deliveries of a fact in `project`, or else the project's unused facts."""
    grant = ctx.caller.grant
    only_own = not grant.administers(project)
    if only_own:
        extract.events = [(session, event) for session, event in extract.events if _is_own(grant, event)]
    if fact_id:
        deliveries = await list_deliveries(extract, fact_id, grant, ctx.call)
        unused = []
    else:
        deliveries = []
        unused = await _list_unused(ctx, {ref.id for _, event in extract.events for ref in event.shown})
    if extract.begins_at is None:
        extract.gaps.append("The record has no entries yet.")
    elif since is not None and since < extract.begins_at:
        extract.gaps.append("The period begins before the record does.")
    reach = FactReach(
        fact=fact_id,
        deliveries=deliveries,
        unused=unused,
        recorded_since=extract.begins_at,
        only_own=only_own,
        gaps=extract.gaps,
    )
    return reach.to_activity()


async def read_full_extract(
    ctx: Context, joined: Sequence[JoinedSession], since: str | None, fact_id: str | None, recent_bytes: int
) -> RecordExtract:
    """Read both records, including the entries that a server has only queued."""
    if ctx.sent is not None:
        await asyncio.to_thread(ctx.sent.flush)
    extract = await asyncio.to_thread(read_extract, ctx, joined, since, fact_id, recent_bytes)
    devices = await ctx.database.read(DEVICES.read_all)
    if devices or ctx.settings.place.is_replicated():
        extract.gaps.append("Only this machine's record was read. Each cluster member, hub and device has its own.")
    return extract


def name_agent(event: RecordedEvent) -> str:
    return event.agent if event.kind == "tool" else event.client


def read_extract(
    ctx: Context, joined: Sequence[JoinedSession], since: str | None, fact_id: str | None, recent_bytes: int
) -> RecordExtract:
    """Read both records. Raises Unavailable.

    Of the server's record, only the newest `recent_bytes` and the older entries that name the fact are decoded.
    """
    local = ActivityRecord.locate(ctx.settings)
    sent = ActivityRecord.locate_sent(ctx.settings)
    extract = extract_sessions(local, joined, since)
    first_kept = find_first_kept_time()
    # An entry also stands for its repeats, which may fall into the period.
    first = first_kept if since is None else max(first_kept, times.add_seconds(since, seconds=-REPEAT_SECONDS))
    try:
        segments = sent.read_segments()
        # A server's own record decides, unless the size limit has shortened the other one.
        if oldest := next((event.at for data in segments for event in decode_lines(data)), None):
            is_local_cut = extract.begins_at is not None and local.has_flag("cut", EVERYONE)
            extract.begins_at = max(first_kept, oldest, str(extract.begins_at) if is_local_cut else "")
        if sent.has_flag("off", EVERYONE):
            extract.gaps.append("The server does not record what it sends, because `serve.activity` is off.")
        extract.gaps += _describe_gaps(sent, since, "The server's record")
    except OSError as error:
        raise Unavailable(f"cannot read the record of sent facts: {error.strerror}", "check its permissions") from None
    recent = _take_newest(segments, recent_bytes)
    older = segments[: len(segments) - len(recent)]
    if older and recent:
        extract.complete_since = next((event.at for data in recent for event in decode_lines(data)), "")
    lines = _find_lines(older, fact_id.encode()) if fact_id else ()
    events = (event for data in chain(lines, recent) for event in decode_lines(data) if event.at >= first)
    grant = ctx.caller.grant
    extract.events += [(event.source, event) for event in events if grant.allows("admin") or _is_own(grant, event)]
    return extract


def _take_newest(segments: list[bytes], size: int) -> list[bytes]:
    """Return the fewest segments from the end that have `size` bytes together, or all of them."""
    start = len(segments)
    while start > 0 and size > 0:
        start -= 1
        size -= len(segments[start])
    return segments[start:]


def _find_lines(segments: list[bytes], needle: bytes) -> Iterator[bytes]:
    for data in segments:
        if needle in data:
            yield from (line for line in data.split(b"\n") if needle in line)


def extract_sessions(record: ActivityRecord, joined: Sequence[JoinedSession], since: str | None) -> RecordExtract:
    """Take the events of this machine's agents. Calls with an API key are in the record of sent facts too."""
    own = [(session.id, event) for session in joined for event in session.events if not event.has_key]
    extract = RecordExtract(
        events=[(session, event) for session, event in own if event.at >= (since or "")],
        begins_at=min((event.at for _, event in own), default=None),
        gaps=_describe_gaps(record, since, "The record of local sessions"),
    )
    if record.read_flags("off"):
        extract.gaps.append("Local sessions with --no-keep are not recorded.")
    return extract


def _describe_gaps(record: ActivityRecord, since: str | None, name: str) -> list[str]:
    last = times.from_micros(int(max(record.read_flags("gap").values(), default=0) * 1_000_000))
    if last < (since or find_first_kept_time()):
        return []
    return [f"{name} lacks entries from before {times.format_local(last)}: it was off, full or not writable."]


async def list_deliveries(extract: RecordExtract, fact_id: str, grant: Permissions, call: Run) -> list[FactDelivery]:
    """List the first time that each revision reached each session in each way."""
    received = [
        (session, event, sessions.name_revision(ref, event))
        for session, event in sorted(extract.events, key=lambda pair: pair[1].at)
        for ref in event.shown
        if ref.id == fact_id
    ]
    facts = await sessions.look_up_all((revision for _, _, revision in received), call)
    deliveries: dict[tuple[object, ...], FactDelivery] = {}
    for session, event, revision in received:
        if (fact := facts[revision]) is None:
            continue
        agent = name_agent(event)
        key = event.person, agent, session, event.kind, event.tool, fact.revision, revision.recorded_at
        delivery = FactDelivery(
            at=event.at,
            revision=fact.revision,
            state=fact.state,
            person=event.person_name,
            is_own=_is_own(grant, event),
            agent=agent,
            session=session or None,
            kind=event.kind,
            tool=event.tool or None,
            is_shown=event.is_shown,
        )
        deliveries.setdefault(key, delivery)
    return list(deliveries.values())


async def _list_unused(ctx: Context, received: set[str]) -> list[Fact]:
    """List the project's current facts that were not received. Stop soon after ROWS_MAX."""
    unused: list[Fact] = []
    cursor = None
    while True:
        page = await ctx.call(ListFacts(limit=limits.PAGE_MAX, cursor=cursor))
        unused += [fact for fact in page.facts if fact.id not in received]
        cursor = page.next
        if cursor is None or len(unused) > ROWS_MAX:
            return unused
