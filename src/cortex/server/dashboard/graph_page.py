"""The graph of what facts speak of: a picture that the browser draws from the tables beside it."""

from starlette.responses import Response

from cortex.base import limits
from cortex.errors import NotFound
from cortex.memory.graph.traversal import EntitySummary
from cortex.ops.facts.graph import ListEntities, Neighbourhood, ShowGraph
from cortex.ops.facts.projects import ListProjects, ProjectSummary
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest

_NODES = 40
_LISTED = 60


async def show(request: PageRequest) -> Response:
    """What is round an entity; without one, round the most mentioned of the project."""
    projects = (await request.lately(ListProjects())).projects
    project = request.asked("project") or _fullest(projects)
    entities = (await request.call(ListEntities(project=project, limit=_LISTED))).entities if project else []
    wanted = request.asked("entity") or _telling(entities)
    depth = int(request.chosen("depth", "2", *(str(hops) for hops in range(1, limits.GRAPH_DEPTH_MAX + 1))))
    found: Neighbourhood | None = None
    missing: NotFound | None = None
    if wanted is not None:
        try:
            found = await request.call(ShowGraph(entity=wanted, project=project, depth=depth, limit=_NODES))
        except NotFound as error:
            missing = error
    return rendering.page(
        "graph.html",
        404 if missing else 200,
        request=request,
        projects=projects,
        project=project,
        entities=entities,
        found=found,
        missing=missing,
        depth=depth,
    )


def _telling(entities: list[EntitySummary]) -> str | None:
    """The most mentioned entity, rather one of a kind that says more than a tag or a date."""
    return min(entities, key=lambda entity: entity.kind in {"tag", "date"}).name if entities else None


def _fullest(projects: list[ProjectSummary]) -> str | None:
    """The project with the most facts."""
    return max(projects, key=lambda project: project.facts).name if projects else None
