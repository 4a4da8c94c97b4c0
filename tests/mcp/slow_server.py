"""An MCP server with extra operations that report progress, read forever, hang or fail.

Run it as a script. With the argument `node` it serves them over the network.
"""

import asyncio
import sys
import threading
from typing import Annotated

import apsw
from msgspec import Meta, Struct

from cortex import settings
from cortex.dispatch import catalog, memory_operations
from cortex.mcp.tool_table import TOOL_MODULES
from cortex.mcp.transports.stdio import run
from cortex.ops.context import Context
from cortex.ops.operation import Request, Tool, operation


class CountResult(Struct, frozen=True, kw_only=True):
    done: int


class Count(Request[CountResult], frozen=True, kw_only=True):
    steps: Annotated[int, Meta(description="How far.")] = 3


class Wait(Request[CountResult], frozen=True, kw_only=True):
    pass


class HangRequest(Request[CountResult], frozen=True, kw_only=True):
    pass


class Break(Request[CountResult], frozen=True, kw_only=True):
    pass


@operation(
    "test.count", effect="read", runs_on="machine", order="local", method="count", mcp=Tool("memory", title="Count")
)
async def count(ctx: Context, request: Count) -> CountResult:
    """Count."""
    print("a stray print")
    for step in range(request.steps):
        ctx.progress(step + 1, request.steps, "steps")
    return CountResult(done=request.steps)


@operation(
    "test.wait", effect="read", runs_on="machine", order="local", method="wait", mcp=Tool("memory", title="Wait")
)
async def wait(ctx: Context, request: Wait) -> CountResult:
    """Run a query that never ends."""
    endless = "WITH RECURSIVE n(i) AS (SELECT begun() UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"

    def read(tx: apsw.Connection) -> CountResult:
        # The statement itself prints this, because only a running statement can be interrupted.
        tx.create_scalar_function("begun", lambda: print("reading", file=sys.stderr, flush=True) or 1, 0)
        try:
            tx.execute(endless).fetchone()
        except apsw.InterruptError:
            print("interrupted", file=sys.stderr, flush=True)
            raise
        return CountResult(done=0)

    return await ctx.database.read(read)


@operation(
    "test.stuck", effect="read", runs_on="machine", order="local", method="stuck", mcp=Tool("memory", title="Hang")
)
async def hang_forever(ctx: Context, request: HangRequest) -> CountResult:
    """Hang, and ignore cancellation."""
    ctx.progress(1, 0, "begun")
    return await ctx.database.read(lambda tx: threading.Event().wait() and CountResult(done=0))


@operation(
    "test.break", effect="read", runs_on="machine", order="local", method="break_down", mcp=Tool("memory", title="Fail")
)
async def break_down(ctx: Context, request: Break) -> CountResult:
    """Raise an unexpected exception."""
    raise ZeroDivisionError("the inner secret")


class Hold(Request[CountResult], frozen=True, kw_only=True):
    release: bool = False


PENDING_CALLS: list[asyncio.Future[None]] = []


@operation(
    "test.hold", effect="read", runs_on="machine", order="local", method="hold", mcp=Tool("memory", title="Hold")
)
async def hold(ctx: Context, request: Hold) -> CountResult:
    """Wait to be released; with `release`, release and count the calls that still wait."""
    if request.release:
        waiting = [call for call in PENDING_CALLS if not call.done()]
        for call in waiting:
            call.set_result(None)
        return CountResult(done=len(waiting))
    PENDING_CALLS.append(asyncio.get_running_loop().create_future())
    ctx.progress(1, 0, "held")
    await PENDING_CALLS[-1]
    return CountResult(done=1)


EXTRA_OPERATIONS = (hold, count, wait, hang_forever, break_down)

if __name__ == "__main__":
    memory_operations.OPERATIONS += EXTRA_OPERATIONS
    catalog.load_operations.cache_clear()
    TOOL_MODULES.update({operation.tool_name: ("memory", __name__) for operation in EXTRA_OPERATIONS})
    catalog.BY_REQUEST.loaded |= {operation.request: operation for operation in EXTRA_OPERATIONS}
    if sys.argv[1:] == ["node"]:
        from cortex.cli import node

        node.run(settings.load(), ready=lambda url: print(url, flush=True))
    else:
        sys.exit(run(settings.load()))
