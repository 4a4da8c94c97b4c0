"""Opens the local database so that the requests for connected projects go to their servers."""

from functools import partial

from msgspec import Struct

from cortex.app import open_app
from cortex.base.request_base import Request
from cortex.ops.context import Context
from cortex.ops.operation import Operation


async def route_connected(ctx: Context, operation: Operation, request: Request[Struct]) -> Struct:
    from cortex.client.connected.routing import route_request  # most machines have no connection

    return await route_request(ctx, operation, request)


open_routed_app = partial(open_app, route_connected=route_connected)
