"""The entity graph page. The browser draws the picture from the page's tables."""

from contextlib import suppress

from starlette.responses import Response

from cortex.base import limits
from cortex.base.user_projects import is_user_project
from cortex.errors import Forbidden, NotFound
from cortex.memory.graph.entity_graph import EntitySummary
from cortex.memory.ops.facts import graph
from cortex.memory.ops.facts.graph import ListEntities, Mentions, Neighbourhood, ReadMentions, ShowGraph
from cortex.memory.ops.facts.read import ReadHistory
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest

_NODES = 30
_LISTED = 60
_PROJECTS_TRIED = 10


async def show(request: PageRequest) -> Response:
    if request.project and is_user_project(request.project):
        raise Forbidden("the graph does not show an application's users", "an admin can open App users from the menu")
    project, entities = await _choose_project(request)
    wanted = request.get_query_value("entity") or _choose_default_entity(entities)
    depth = int(request.get_choice("depth", "2", *(str(hops) for hops in range(1, limits.GRAPH_DEPTH_MAX + 1))))
    found: Neighbourhood | None = None
    missing: NotFound | None = None
    if wanted is not None:
        try:
            found = await request.call_for_display(ShowGraph(entity=wanted, project=project, depth=depth, limit=_NODES))
        except NotFound as error:
            missing = error
    texts = Mentions([], {}) if found is None else await _read_texts(request, project, found)
    return rendering.render_page(
        "graph.html",
        404 if missing else 200,
        request=request,
        project=project,
        entities=entities,
        found=found,
        texts=texts,
        sharing=await request.read_sharing(list(texts.facts.values())),
        missing=missing,
        depth=depth,
    )


async def _choose_project(request: PageRequest) -> tuple[str | None, list[EntitySummary]]:
    """Return the selected project, or else the first that has entities, and its most mentioned entities."""
    names = [name for _, name in request.menu.projects if not is_user_project(name)]
    names.sort(key=lambda name: name != request.context.caller.project)
    candidates = [request.project] if request.project else names[:_PROJECTS_TRIED]
    for name in candidates:
        if entities := (await request.call_for_display(ListEntities(project=name, limit=_LISTED))).entities:
            return name, entities
    return next(iter(candidates), None), []


def _choose_default_entity(entities: list[EntitySummary]) -> str | None:
    return min(entities, key=lambda entity: entity.kind in {"tag", "date"}).name if entities else None


async def _read_texts(request: PageRequest, project: str | None, found: Neighbourhood) -> Mentions:
    if request.find_connection(project or request.context.caller.project) is None:
        other_ids = [edge.evidence[0] for edge in found.edges]
        reading = ReadMentions(entity=found.entity, project=project, other_ids=other_ids)
        texts: Mentions = await request.call_listing(graph.read_mentions, reading)
        return texts
    # Each of a server's facts takes a request, so read only those that the graph names for its centre.
    facts = {}
    for fact_id in found.evidence:
        with suppress(NotFound):  # it was forgotten in the meantime
            facts[fact_id] = (await request.call(ReadHistory(id=fact_id))).revisions[-1]
    return Mentions(found.evidence, facts)
