"""Pages for the cluster's members, the hub, and conflicts between nodes."""

from starlette.responses import RedirectResponse, Response

from cortex.errors import Conflict, CortexError, Invalid, NotFound
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest
from cortex.server.problems import get_http_status
from cortex.sync.ops.cluster import conflicts
from cortex.sync.ops.cluster.conflicts import ListConflicts, SettleConflict
from cortex.sync.ops.cluster.status import ReadClusterStatus
from cortex.sync.ops.hub.hub import ReadHubStatus

CONFLICTS_PER_PAGE = 20


async def show_cluster(request: PageRequest) -> Response:
    """Show members and lag. The hub's status is from the last sync, so the page loads on an offline device."""
    status = await request.call(ReadClusterStatus())
    hub = await request.call(ReadHubStatus(offline=True))
    return rendering.render_page("cluster.html", request=request, status=status, hub=hub)


async def show_conflicts(request: PageRequest, fault: CortexError | None = None) -> Response:
    listed = await request.call(ListConflicts(limit=CONFLICTS_PER_PAGE, cursor=request.get_query_value("cursor")))
    return rendering.render_page(
        "conflicts.html",
        200 if fault is None else get_http_status(fault),
        request=request,
        listed=listed,
        may_settle=request.may(conflicts.settle_conflict),
        fault=fault,
    )


async def settle_conflict(request: PageRequest) -> Response:
    """Keep the chosen side. The form names both revisions, so it cannot replace a text that the user has not seen."""
    fact, keep, kept, other = (request.form.get(name, "") for name in ("id", "keep", "kept", "other"))
    if keep not in {"kept", "other"}:
        raise Invalid("no side was chosen", "use the button below one of the texts")
    try:
        await request.call(SettleConflict(id=fact, keep="kept" if keep == "kept" else "other", kept=kept, other=other))
    except (Conflict, NotFound) as error:
        return await show_conflicts(request, error)
    return RedirectResponse("/conflicts", 303)
