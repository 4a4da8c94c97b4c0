"""The menu, which lists the pages that the caller may see and that are relevant to this database."""

from collections.abc import Awaitable, Callable

from cortex.ops.agents import agents
from cortex.ops.cluster import conflicts, status
from cortex.ops.facts import graph, read
from cortex.ops.ledger import ledger
from cortex.ops.node import api_keys, health
from cortex.ops.node_state import hub_state
from cortex.ops.operation import Operation
from cortex.ops.search import search
from cortex.server.dashboard.request import PageRequest


async def _has_code(request: PageRequest) -> bool:
    return request.context.settings.code_enabled != "off"


async def _has_other_nodes(request: PageRequest) -> bool:
    settings = request.context.settings
    if settings.roster_path.exists() or settings.hub_file.exists():
        return True
    return bool(await request.context.database.read(hub_state.list_devices))


async def _has_conflicts(request: PageRequest) -> bool:
    return (await request.call(conflicts.ListConflicts(limit=1))).open > 0


async def _has_other_keys(request: PageRequest) -> bool:
    """Check for API keys other than the caller's. The server page always links to the keys page."""
    keys = (await request.call(api_keys.ListKeys())).keys
    return any(key.id != request.context.caller.grant.key for key in keys)


# The path, the name, an operation that the page needs, and the condition for showing it.
_PAGES: tuple[tuple[str, str, Operation, Callable[[PageRequest], Awaitable[bool]] | None], ...] = (
    ("/", "Overview", read.list_facts, None),
    ("/review", "Review", read.list_facts, None),
    ("/facts", "Facts", read.list_facts, None),
    ("/search", "Search", search.find, None),
    ("/activity", "Activity", read.list_facts, None),
    ("/graph", "Graph", graph.show, None),
    # Code operations need the same permission as this one. Naming them here would import code memory.
    ("/code", "Code", read.list_facts, _has_code),
    ("/agents", "Agents", agents.list_agents, None),
    ("/ledger", "Ledger", ledger.verify, None),
    ("/server", "Server", health.health, None),
    ("/cluster", "Cluster", status.show_status, _has_other_nodes),
    ("/conflicts", "Conflicts", conflicts.list_conflicts, _has_conflicts),
    ("/keys", "Keys", api_keys.list_keys, _has_other_keys),
)


async def list_pages(request: PageRequest, current_path: str) -> list[tuple[str, str]]:
    """Return the path and name of each menu entry. The current page is listed even if its feature is unused."""
    return [
        (path, name)
        for path, name, operation, is_in_use in _PAGES
        if request.may(operation) and (is_in_use is None or path == current_path or await is_in_use(request))
    ]
