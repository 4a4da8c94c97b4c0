"""The pages about the server: its load and health, its cluster or hub, and conflicts between nodes."""

from typing import NamedTuple

from starlette.responses import RedirectResponse, Response

from cortex.admin import database_file
from cortex.admin.health import ReadHealth
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Invalid, NotFound
from cortex.memory.facts import counts
from cortex.server.dashboard import rendering
from cortex.server.dashboard.charts import build_line_path
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.request import PageRequest
from cortex.server.problems import get_http_status
from cortex.sync.ops.cluster import conflicts, status
from cortex.sync.ops.cluster.conflicts import ListConflicts, SettleConflict
from cortex.sync.ops.cluster.status import ReadClusterStatus
from cortex.sync.ops.hub.hub import ReadHubStatus
from cortex.trust.ops.people import api_keys
from cortex.trust.ops.verification import run_history
from cortex.trust.votes import log as logs

CONFLICTS_PER_PAGE = 20


class LedgerStatus(NamedTuple):
    """The part of `node.status` that the page shows. The rest of that operation reads every fact."""

    entries: int
    votes: int
    checkpoints: int
    verified: list[run_history.LastRun]


async def show(load: LoadSampler, request: PageRequest) -> Response:
    """Show statistics and health. Also link to the pages that the menu hides while their feature is unused."""
    return rendering.render_page(
        "server.html",
        request=request,
        status=await request.context.database.read(_read_status) if request.may(database_file.status) else None,
        health=await request.call(ReadHealth()),
        load=load,
        line=build_line_path,
        may_see_cluster=request.may(status.show_status),
        may_see_keys=request.may(api_keys.list_keys),
    )


def _read_status(tx: Tx) -> LedgerStatus:
    votes_log = logs.read_state(tx)
    return LedgerStatus(
        entries=counts.count_entries(tx),
        votes=0 if votes_log is None else votes_log.votes,
        checkpoints=counts.count_checkpoints(tx),
        verified=run_history.list_last_runs(tx),
    )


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
