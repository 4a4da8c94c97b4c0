"""Advice for a network client that names no project. It gets the server's, which rarely has what it looks for."""

from typing import Any

from msgspec import Struct, structs

from cortex.base.quoting import format_label
from cortex.base.user_projects import is_user_project
from cortex.mcp.arguments import MCP_ASKED_TOKENS_MIN
from cortex.mcp.calling import Calling
from cortex.mcp.session import ClientSession
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts, SearchResult
from cortex.memory.recall.briefings import NOTHING_CLOSE, ONLY_NEAREST, Briefing
from cortex.ops.operation import Request
from cortex.settings.project_detection import USER

PROJECTS_NAMED_MAX = 5
_HITS_READ = 20
_NAME_CHARS = 80


async def suggest_projects(
    session: ClientSession, calling: Calling, request: Request[Any], response: Struct | None
) -> str | None:
    """Name the projects that have what a search or recall missed. `response` is None if the request was refused.

    The lookups run with the client's permissions, so they see only the projects that it may read.
    """
    if not isinstance(request, SearchFacts | Recall) or request.project is not None or request.all_projects:
        return None
    if _has_close_facts(response):
        return None
    if isinstance(request, Recall) and (request.max_tokens or MCP_ASKED_TOKENS_MIN) < MCP_ASKED_TOKENS_MIN:
        return None
    if request.query and request.query.strip():
        names = await _list_projects_with_hits(session, calling, request)
        label = "Projects with hits"
    else:
        projects = (await session.run(calling, ListProjects())).projects
        newest_first = sorted(projects, key=lambda project: project.changed_at or "", reverse=True)
        names = [project.name for project in newest_first if project.facts]
        label = "Projects with facts"
    others = [name for name in dict.fromkeys(names) if name not in (USER, session.last_project)]
    others = [name for name in others if not is_user_project(name)]
    if not others:
        return None
    listed = ", ".join(format_label(name, _NAME_CHARS) for name in others[:PROJECTS_NAMED_MAX])
    if len(others) > PROJECTS_NAMED_MAX:
        listed += f" and {len(others) - PROJECTS_NAMED_MAX} more"
    return f"You named no project. {label}: {listed}. Pass `project`, or add `?project=NAME` to the server's URL."


def _has_close_facts(response: Struct | None) -> bool:
    if isinstance(response, SearchResult):
        return response.close and any(hit.fact.project != USER for hit in response.hits)
    if isinstance(response, Briefing):
        is_close = {NOTHING_CLOSE, ONLY_NEAREST}.isdisjoint(response.notes)
        return is_close and any(fact.project != USER for fact in response.facts)
    return False


async def _list_projects_with_hits(
    session: ClientSession, calling: Calling, request: SearchFacts | Recall
) -> list[str]:
    filters = {name: value for name, value in structs.asdict(request).items() if name in SearchFacts.__struct_fields__}
    result = await session.run(calling, structs.replace(SearchFacts(**filters), all_projects=True, top_k=_HITS_READ))
    if not result.close:
        return []
    # Only the best hit is known to be close. A later one that shares no word may merely be the nearest.
    return [hit.fact.project for place, hit in enumerate(result.hits) if place == 0 or hit.highlights]
