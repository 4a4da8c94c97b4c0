"""The pages of `cortex ui` on a machine whose projects are connected to servers."""

from contextlib import suppress
from dataclasses import replace

from cortex.errors import CortexError
from cortex.memory.ops.facts.projects import ListProjects
from cortex.server.dashboard.request import PageRequest
from cortex.settings.connections import list_connections


def follow_connections(request: PageRequest) -> PageRequest:
    """Make the selected project the caller's if it is in another place, so that ids are looked up there."""
    ctx = request.context
    if not (ctx.caller.grant.is_owner and ctx.settings.has_connections):
        return request
    request = replace(request, connections=list_connections(ctx.settings))
    if request.project is None or request.find_connection(request.project) == request.connection:
        return request
    caller = replace(ctx.caller, project=request.project, folder=None, subfolder=None)
    return replace(request, context=replace(ctx, caller=caller))


async def list_connected_projects(request: PageRequest) -> set[str]:
    """List the projects for the switcher. Only the page's own server is asked which names match its patterns."""
    names = {name for connection in request.connections for name in connection.projects if "*" not in name}
    names.add(request.app.context.caller.project)
    if request.connection is not None:
        with suppress(CortexError):  # the page's own requests report the fault
            names.update(project.name for project in (await request.call_cached(ListProjects())).projects)
    return set(filter(request.find_connection, names))
