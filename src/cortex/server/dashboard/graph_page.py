"""The entity graph page. The browser draws the picture from the page's tables."""

from starlette.responses import Response

from cortex.base import limits
from cortex.errors import NotFound
from cortex.memory.graph.entity_graph import EntitySummary
from cortex.ops.facts.graph import ListEntities, Neighbourhood, ShowGraph
from cortex.ops.facts.projects import ListProjects, ProjectSummary
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest

_NODES = 40
_LISTED = 60


async def show(request: PageRequest) -> Response:
    call = request.call_cached if request.connection is None else request.call_for_display
    projects = (await call(ListProjects())).projects
    project = request.get_query_value("project") or _find_largest_project(projects)
    entities = (
        (await request.call_for_display(ListEntities(project=project, limit=_LISTED))).entities if project else []
    )
    wanted = request.get_query_value("entity") or _choose_default_entity(entities)
    depth = int(request.get_choice("depth", "2", *(str(hops) for hops in range(1, limits.GRAPH_DEPTH_MAX + 1))))
    found: Neighbourhood | None = None
    missing: NotFound | None = None
    if wanted is not None:
        try:
            found = await request.call_for_display(ShowGraph(entity=wanted, project=project, depth=depth, limit=_NODES))
        except NotFound as error:
            missing = error
    return rendering.render_page(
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


def _choose_default_entity(entities: list[EntitySummary]) -> str | None:
    return min(entities, key=lambda entity: entity.kind in {"tag", "date"}).name if entities else None


def _find_largest_project(projects: list[ProjectSummary]) -> str | None:
    return max(projects, key=lambda project: project.facts).name if projects else None
