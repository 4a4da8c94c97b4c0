"""Pages for agents, with their trust levels and reputation history."""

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
    """A reputation chart: an SVG path in a 100 by 100 box, with markers for events.

    `lowest` is the y coordinate at which a thumbnail may be cropped, a little below the path's lowest point.
    """

    scale: TimeScale
    path: str
    lowest: float
    events: list[tuple[float, float, str]]


async def show_all(request: PageRequest) -> Response:
    found = await request.call(ListAgents(cursor=request.get_query_value("cursor")))
    courses = {}
    for agent in found.agents:
        history = await request.call(ReadAgentHistory(name=agent.name))
        courses[agent.name] = build_curve(history.points)
    return rendering.render_page("agents.html", request=request, found=found, courses=courses)


async def show(request: PageRequest) -> Response:
    agent = await request.call(ShowAgent(name=request.path["name"]))
    history = await request.call(ReadAgentHistory(name=agent.name))
    judged = [point for point in history.points if point.agreed or point.disagreed]
    return rendering.render_page(
        "agent.html", request=request, agent=agent, course=build_curve(history.points), judged=list(reversed(judged))
    )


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
            events.append(
                (x, y, f"{rendering.format_time(point.at)[:-7]}: {', '.join(changes)}, {point.reputation:.0%}")
            )
    # Extend the line to both edges. Otherwise a single point would draw no line, and its area would be a triangle.
    path = "M" + "L".join(f"{x} {y}" for x, y in [(0, places[0][1]), *places, (100, places[-1][1])])
    return ReputationCurve(scale, path, min(100, max(y for _, y in places) + 25), events)
