"""Pages for agents, with their trust levels and reputation history."""

from dataclasses import dataclass
from itertools import pairwise

from starlette.responses import Response

from cortex.base.plurals import format_count
from cortex.server.dashboard import rendering
from cortex.server.dashboard.charts import TimeScale
from cortex.server.dashboard.request import PageRequest
from cortex.trust.ops.agents import agents
from cortex.trust.ops.agents.agents import ListAgents, ReadAgentHistory, ShowAgent
from cortex.trust.ops.ledger import browse
from cortex.trust.votes.reputation_history import Milestone
from cortex.trust.votes.verdicts import to_day

_DAYS_SHOWN = 14


@dataclass(frozen=True)
class ScoredDay:
    """A day on which votes were scored, and the reputation at the point before it. `number` counts from 1970."""

    number: int
    point: Milestone
    before: float


@dataclass(frozen=True)
class CurveEvent:
    """A marker on a reputation chart. `is_loss` is true if one of the day's votes was wrong."""

    x: float
    y: float
    label: str
    day: int
    is_loss: bool


@dataclass(frozen=True)
class ReputationCurve:
    """A reputation chart: an SVG path in a 100 by 100 box, with markers for events.

    `lowest` is the y coordinate at which a thumbnail may be cropped, a little below the path's lowest point.
    """

    scale: TimeScale
    path: str
    lowest: float
    events: list[CurveEvent]


async def show_all(request: PageRequest) -> Response:
    found = await request.call(ListAgents(cursor=request.get_query_value("cursor")))
    voters = [agent for agent in found.agents if agent.votes]
    courses = {}
    # An agent's history, and so its page, covers all projects.
    if request.grant.has_all_projects:
        for agent in voters:
            history = await request.call(ReadAgentHistory(name=agent.name))
            courses[agent.name] = build_curve(history.points)
    return rendering.render_page(
        "agents.html", request=request, found=found, voters=voters, courses=courses, describe_votes=_describe_votes
    )


async def show(request: PageRequest) -> Response:
    agent = await request.call(ShowAgent(name=request.path["name"]))
    history = await request.call(ReadAgentHistory(name=agent.name))
    days = _list_scored_days(history.points)
    offset = request.get_number("offset") or 0
    shown = days[offset : offset + _DAYS_SHOWN]
    votes = []
    if shown:
        listing = browse.ListScoredVotes(agent=agent.name, first_day=shown[-1].number, last_day=shown[0].number)
        votes = (await request.call_listing(browse.list_scored_votes, listing)).votes
    return rendering.render_page(
        "agent.html",
        request=request,
        agent=agent,
        course=build_curve(history.points),
        days=shown,
        votes=votes,
        describe_votes=_describe_votes,
        offset=offset,
        older=offset + _DAYS_SHOWN if len(days) > offset + _DAYS_SHOWN else None,
        page_offsets={day.number: place - place % _DAYS_SHOWN for place, day in enumerate(days)},
    )


def _describe_votes(count: int) -> str:
    if count > agents.DASHBOARD_VOTES_MAX:
        return f"More than {format_count(agents.DASHBOARD_VOTES_MAX, 'vote')}"
    return format_count(count, "vote")


def _list_scored_days(points: list[Milestone]) -> list[ScoredDay]:
    """Return the days on which votes were scored, latest first."""
    days = [
        ScoredDay(to_day(point.at), point, before.reputation)
        for before, point in pairwise(points[:1] + points)
        if point.agreed or point.disagreed
    ]
    return days[::-1]


def build_curve(points: list[Milestone]) -> ReputationCurve | None:
    if not points:
        return None
    scale = TimeScale.from_times([point.at for point in points])
    places = [(scale.place(point.at), round(100 - 100 * point.reputation, 2)) for point in points]
    level = ""
    events = []
    for point, (x, y) in zip(points, places, strict=True):
        changes = [f"trust: {point.level}"] if point.level != level else []
        changes += [f"{point.agreed} agreed"] if point.agreed else []
        changes += [f"{point.disagreed} disagreed"] if point.disagreed else []
        level = point.level
        if changes:
            label = f"{rendering.format_time(point.at)[:-7]}: {', '.join(changes)}, {point.reputation:.0%}"
            events.append(CurveEvent(x, y, label, to_day(point.at), is_loss=point.disagreed > 0))
    # Extend the line to both edges. Otherwise a single point would draw no line, and its area would be a triangle.
    path = "M" + "L".join(f"{x} {y}" for x, y in [(0, places[0][1]), *places, (100, places[-1][1])])
    return ReputationCurve(scale, path, min(100, max(y for _, y in places) + 25), events)
