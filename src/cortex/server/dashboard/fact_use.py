"""Which agent sessions received which facts, for the overview, the lists and a fact's page."""

from dataclasses import dataclass
from functools import partial
from typing import Any

from cortex.ops.activity import labels, usage
from cortex.ops.activity.model import FactDelivery, FactReach, ListActivity
from cortex.ops.activity.usage import FactUse, ReadSavedSessions, ReadUse
from cortex.server.dashboard.fact_display import read_session_title
from cortex.server.dashboard.request import PageRequest


@dataclass(frozen=True)
class Recipient:
    """An agent session and its deliveries of one fact, latest first. `title` is None if the session has no page."""

    deliveries: list[FactDelivery]
    title: str | None

    def describe_ways(self) -> str:
        return ", ".join(dict.fromkeys(map(labels.describe_event, reversed(self.deliveries))))


@dataclass(frozen=True)
class FactRecipients:
    """The recipients of a fact, latest first. `has_more` is true if the record has earlier ones."""

    recipients: list[Recipient]
    reach: FactReach
    has_more: bool


async def read_use(request: PageRequest) -> FactUse:
    """Read the use of this machine's facts. The result has no text, so it can be cached."""
    caller = request.context.caller
    query: Any = ReadUse(all_projects=True, viewer=caller.grant.key)
    use: FactUse = await request.kept.answer(caller, query, partial(request.call_listing, usage.read_use))
    return use


async def read_recipients(request: PageRequest, fact_id: str) -> FactRecipients:
    activity = await request.call(ListActivity(fact=fact_id))
    assert activity.reach is not None, "the request names a fact"
    groups: dict[tuple[str, str], list[FactDelivery]] = {}
    for delivery in activity.reach.deliveries:
        groups.setdefault((delivery.person, delivery.session or delivery.agent), []).append(delivery)
    if request.connection is None:
        titles = await _read_titles(request, [session for _, session in groups])
    else:
        titles = {session: "" for person, session in groups if not person}
    recipients = [Recipient(group, titles.get(group[0].session or "")) for group in groups.values()]
    return FactRecipients(recipients, activity.reach, activity.more)


async def _read_titles(request: PageRequest, session_ids: list[str]) -> dict[str, str]:
    if not session_ids:
        return {}
    query = ReadSavedSessions(all_projects=True, session_ids=session_ids)
    saved = await request.call_listing(usage.read_saved_sessions, query)
    return {name: read_session_title(request, episode) for name, episode in saved.episodes.items()}
