"""Agents: how far each is trusted, and how its reputation came to be."""

from dataclasses import dataclass

from starlette.responses import Response

from cortex.ops.agents.agents import ListAgents, ShowAgent
from cortex.ops.agents.history import ReadAgentHistory
from cortex.server.dashboard import rendering
from cortex.server.dashboard.charts import TimeScale
from cortex.server.dashboard.request import PageRequest
from cortex.votes.reputation_history import Milestone


@dataclass(frozen=True)
class ReputationCurve:
    """A reputation over time: a path in a box of 100 by 100, and the days on which something happened.

    `lowest` is where a small picture may end: a little below the lowest place of the path.
    """

    scale: TimeScale
    path: str
    lowest: float
    events: list[tuple[float, float, str]]


async def show_all(request: PageRequest) -> Response:
    """Every agent with its standing, each with the course of its reputation."""
    found = await request.call(ListAgents(cursor=request.asked("cursor")))
    courses = {}
    for agent in found.agents:
        history = await request.call(ReadAgentHistory(name=agent.name))
        courses[agent.name] = course(history.points)
    return rendering.page("agents.html", request=request, found=found, courses=courses)


async def show(request: PageRequest) -> Response:
    """One agent."""
    agent = await request.call(ShowAgent(name=request.path["name"]))
    history = await request.call(ReadAgentHistory(name=agent.name))
    told = [point for point in history.points if point.agreed or point.disagreed]
    return rendering.page(
        "agent.html", request=request, agent=agent, course=course(history.points), judged=list(reversed(told))
    )


def course(points: list[Milestone]) -> ReputationCurve | None:
    """None where there is no line to draw."""
    if not points:
        return None
    scale = TimeScale.over([point.at for point in points])
    places = [(scale.place(point.at), round(100 - 100 * point.reputation, 2)) for point in points]
    level, events = "", []
    for point, (x, y) in zip(points, places, strict=True):
        told = [f"trust: {point.level}"] if point.level != level else []
        told += [f"{point.agreed} agreed"] if point.agreed else []
        told += [f"{point.disagreed} disagreed"] if point.disagreed else []
        level = point.level
        if told:
            events.append((x, y, f"{rendering.format_time(point.at)[:-7]}: {', '.join(told)}, {point.reputation:.0%}"))
    # Level to both edges: one point alone would be no line, and the area below it a triangle.
    path = "M" + "L".join(f"{x} {y}" for x, y in [(0, places[0][1]), *places, (100, places[-1][1])])
    return ReputationCurve(scale, path, min(100, max(y for _, y in places) + 25), events)
