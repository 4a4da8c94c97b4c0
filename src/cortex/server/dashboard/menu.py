"""The navigation bar: the pages that the caller may see and that are in use, and the project switcher."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

from cortex.admin import health
from cortex.dispatch.confinement import confine, hide_app_users
from cortex.errors import CortexError
from cortex.memory.ops.facts import browse, graph, read
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.search import search
from cortex.memory.ops.users.listing import has_users
from cortex.ops.operation import Operation
from cortex.parts import load_part
from cortex.server.dashboard.rendering import build_link
from cortex.server.dashboard.request import Menu, PageRequest
from cortex.settings.connections import list_connections
from cortex.sync.ops.cluster import conflicts, status
from cortex.sync.state import hub_state
from cortex.trust.ops.agents import agents
from cortex.trust.ops.ledger import ledger
from cortex.trust.ops.people import api_keys, people

# The dashboard's project switcher lists this many projects, and has a text field for the others.
SWITCHER_PROJECTS_MAX = 100

_UNDER_MORE = frozenset({"Graph", "Agents", "Ledger", "Server", "Cluster", "Keys", "People", "App users"})
_PROJECT_SECTIONS = frozenset({"", "facts", "search", "review", "activity", "graph", "ledger"})
# These parameters are not valid in another project.
_RESET_BY_SWITCH = frozenset({"project", "project_prefix", "cursor", "after", "before", "offset", "entity", "done"})


async def _has_code(request: PageRequest) -> bool:
    return request.context.settings.code_enabled != "off" and load_part("code") is not None


async def _has_other_nodes(request: PageRequest) -> bool:
    if request.context.settings.place.is_replicated():
        return True
    return bool(await request.context.database.read(hub_state.list_devices))


async def _has_conflicts(request: PageRequest) -> bool:
    return (await request.call(conflicts.ListConflicts(limit=1))).open > 0


async def _has_other_keys(request: PageRequest) -> bool:
    """Check for API keys other than the caller's. The server page always links to the keys page."""
    keys = (await request.call(api_keys.ListKeys())).keys
    return any(key.id != request.context.caller.grant.key for key in keys)


async def _has_sign_in(request: PageRequest) -> bool:
    return request.context.settings.serve_public_url is not None


async def _reaches_users(request: PageRequest) -> bool:
    return await has_users(request.context)


# The path, the name, an operation that the page needs, and the condition for showing it.
_PAGES: tuple[tuple[str, str, Operation, Callable[[PageRequest], Awaitable[bool]] | None], ...] = (
    ("/", "Overview", read.list_facts, None),
    ("/facts", "Facts", read.list_facts, None),
    ("/search", "Search", search.find, None),
    ("/review", "Review", read.list_facts, None),
    ("/activity", "Activity", read.list_facts, None),
    ("/graph", "Graph", graph.show, None),
    # Code operations need the same permission as this one. The core cannot name them.
    ("/code", "Code", read.list_facts, _has_code),
    ("/agents", "Agents", agents.list_agents, None),
    ("/ledger", "Ledger", ledger.ledger_history, None),
    ("/server", "Server", health.health, None),
    ("/cluster", "Cluster", status.show_status, _has_other_nodes),
    ("/conflicts", "Conflicts", conflicts.list_conflicts, _has_conflicts),
    ("/keys", "Keys", api_keys.list_keys, _has_other_keys),
    ("/people", "People", people.list_people, _has_sign_in),
    ("/users", "App users", read.list_facts, _reaches_users),
)


async def build_menu(request: PageRequest, current_path: str) -> Menu:
    """Build links that keep the selected project. The current page is listed even if its feature is unused."""
    pages = [
        (build_link(path[1:], project=request.project), name)
        for path, name, operation, is_in_use in _PAGES
        if request.may(operation) and (is_in_use is None or path == current_path or await is_in_use(request))
    ]
    main = [(link, name) for link, name in pages if name not in _UNDER_MORE]
    more = [(link, name) for link, name in pages if name in _UNDER_MORE]
    section = current_path.split("/")[1]
    if section not in _PROJECT_SECTIONS or not request.may(read.list_facts):
        return Menu(main, more)
    ctx = confine(hide_app_users(request.context))
    names = await browse.list_project_names(ctx, SWITCHER_PROJECTS_MAX + 1)
    names = sorted({*names, *filter(ctx.reach.includes, await _list_connected_projects(request))})
    filters = {name: request.query.getlist(name) for name in request.query if name not in _RESET_BY_SWITCH}

    page = current_path.split("/")[1:] if section == "ledger" else [section]

    def link(project: str | None) -> str:
        # A query must not follow the user to another server.
        connection = request.find_connection(project or request.app.context.caller.project)
        return build_link(*page, **(filters if connection in (None, request.connection) else {}), project=project)

    return Menu(
        main,
        more,
        projects=[(link(name), name) for name in names[:SWITCHER_PROJECTS_MAX]],
        all_projects_link=link(None),
        has_unlisted_projects=len(names) > SWITCHER_PROJECTS_MAX,
    )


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


async def _list_connected_projects(request: PageRequest) -> set[str]:
    """List the projects for the switcher. Only the page's own server is asked which names match its patterns."""
    names = {name for connection in request.connections for name in connection.projects if "*" not in name}
    names.add(request.app.context.caller.project)
    if request.connection is not None:
        with suppress(CortexError):  # the page's own requests report the fault
            names.update(project.name for project in (await request.call_cached(ListProjects())).projects)
    return set(filter(request.find_connection, names))
