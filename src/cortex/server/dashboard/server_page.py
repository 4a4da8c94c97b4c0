"""The server's page: its load, its health and the state of the ledgers."""

from starlette.responses import Response

from cortex.ops.cluster import status
from cortex.ops.node import api_keys, database_file
from cortex.ops.node.database_file import ReadStatus
from cortex.ops.node.health import ReadHealth
from cortex.server.dashboard import rendering
from cortex.server.dashboard.charts import build_line_path
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.request import PageRequest


async def show(load: LoadSampler, request: PageRequest) -> Response:
    """Show statistics and health. Also link to the pages that the menu hides while their feature is unused."""
    return rendering.render_page(
        "server.html",
        request=request,
        status=await request.call_cached(ReadStatus()) if request.may(database_file.status) else None,
        health=await request.call(ReadHealth()),
        load=load,
        line=build_line_path,
        may_see_cluster=request.may(status.show_status),
        may_see_keys=request.may(api_keys.list_keys),
    )
