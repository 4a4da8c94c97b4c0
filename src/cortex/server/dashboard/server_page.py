"""The server's page: its load, its health and the state of the ledgers."""

from typing import NamedTuple

from starlette.responses import Response

from cortex.admin import database_file
from cortex.admin.health import ReadHealth
from cortex.db.connect import Tx
from cortex.memory.facts import counts
from cortex.server.dashboard import rendering
from cortex.server.dashboard.charts import build_line_path
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.request import PageRequest
from cortex.sync.ops.cluster import status
from cortex.trust.ops.people import api_keys
from cortex.trust.ops.verification import run_history
from cortex.trust.votes import log as logs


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
