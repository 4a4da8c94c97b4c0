"""Fetching of a server's facts, so that a client can relate them to private facts without sending those anywhere."""

from msgspec import structs

from cortex.base import limits
from cortex.base.request_base import Run
from cortex.memory.gate.sources import has_private_user_project
from cortex.memory.ops.facts.read import FactPage, ListFacts
from cortex.ops.context import Context
from cortex.settings.project_detection import USER


async def find_server(ctx: Context, project: str | None) -> Run | None:
    """Return the caller's server, unless it has none or the whole project is private. None means all projects."""
    if ctx.server is not None and project == USER and await ctx.database.read(has_private_user_project):
        return None
    return ctx.server


async def fetch_facts(server: Run, request: ListFacts, facts_max: int) -> FactPage:
    """Fetch the newest facts, in whole pages until there are `facts_max`. If `next` is set, the server has more."""
    request = structs.replace(request, limit=min(facts_max, limits.PAGE_MAX))
    page: FactPage = await server(request)
    facts = list(page.facts)
    while page.next is not None and len(facts) < facts_max:
        page = await server(structs.replace(request, cursor=page.next))
        facts += page.facts
    return structs.replace(page, facts=facts)
