"""The recipients of facts, for the overview, the lists and a fact's page."""

from dataclasses import dataclass
from functools import partial
from typing import Any

from cortex.memory.model import Fact
from cortex.server.dashboard.rendering import read_session_title
from cortex.server.dashboard.request import PageRequest
from cortex.sessions.ops.activity import labels, usage
from cortex.sessions.ops.activity.model import FactDelivery, FactReach, ListActivity
from cortex.sessions.ops.activity.usage import FactSessions, FactUse, ReadFactSessions, ReadUse


@dataclass(frozen=True)
class Recipient:
    """An agent session and its deliveries of one fact, latest first. `title` is None if the session has no page."""

    deliveries: list[FactDelivery]
    title: str | None

    def describe_ways(self) -> str:
        return ", ".join(dict.fromkeys(map(labels.describe_event, reversed(self.deliveries))))


@dataclass(frozen=True)
class FactRecipients:
    """The recipients of a fact, latest first. `has_more` is true if the record has earlier ones.

    `writers` maps the sessions that stored or changed it to their titles. If it is a session's episode, `story` is
    that session.
    """

    recipients: list[Recipient]
    reach: FactReach
    has_more: bool
    writers: dict[str, str]
    story: str | None


async def read_use(request: PageRequest) -> FactUse:
    """Read the use of this machine's facts. The result has no text, so it can be cached."""
    caller = request.context.caller
    query: Any = ReadUse(all_projects=True, viewer=caller.grant.key)
    use: FactUse = await request.kept.answer(caller, query, partial(request.call_listing, usage.read_use))
    return use


async def read_recipients(request: PageRequest, fact: Fact) -> FactRecipients:
    listed = await _read_fact_sessions(request, fact)
    reach = listed.activity.reach
    assert reach is not None, "the request names a fact"
    groups: dict[tuple[str, str], list[FactDelivery]] = {}
    for delivery in reach.deliveries:
        recipient = usage.identify_recipient(delivery.person, delivery.session, delivery.agent)
        groups.setdefault(recipient, []).append(delivery)
    titles = {session: read_session_title(request, episode) for session, episode in listed.episodes.items()}
    recipients = [Recipient(group, titles.get(group[0].session or "")) for group in groups.values()]
    writers = {session: titles[session] or f"a session of {agent}" for session, agent in listed.writers.items()}
    story = next((session for session, episode in listed.episodes.items() if episode and episode.id == fact.id), None)
    return FactRecipients(recipients, reach, listed.activity.more, writers, story)


async def _read_fact_sessions(request: PageRequest, fact: Fact) -> FactSessions:
    if request.connection is None:
        query = ReadFactSessions(all_projects=True, fact_id=fact.id, fact_project=fact.project)
        listed: FactSessions = await request.call_listing(usage.read_fact_sessions, query)
        return listed
    activity = await request.call(ListActivity(fact=fact.id))
    assert activity.reach is not None, "the request names a fact"
    local = [delivery.session for delivery in activity.reach.deliveries if delivery.session and not delivery.person]
    return FactSessions(activity, {}, dict.fromkeys(local))
