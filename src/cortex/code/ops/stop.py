"""The operation that stops the code worker."""

import asyncio

from cortex.base.result import Result
from cortex.code.worker.launch import stop_workers
from cortex.errors import Unavailable
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Output, Request, operation


class StoppedWorkers(Result, frozen=True, kw_only=True):
    """The process ids of the workers that were stopped."""

    pids: list[int]


class StopCodeWorker(Request[StoppedWorkers], frozen=True, kw_only=True):
    """Stop the code worker."""


def _format_stopped(stopped: StoppedWorkers) -> list[str]:
    return [f"stopped the code worker (process {pid})" for pid in stopped.pids] or ["no code worker was running"]


@operation(
    "code.stop",
    effect="write",
    runs_on="machine",
    order="local",
    method="code_stop",
    cli=(Cli("code stop"),),
    http=("POST /v1/code/stop",),
    file="beside",
    output=Output(text=_format_stopped),
    access=Access(scope="admin"),
)
async def stop_worker(ctx: Context, request: StopCodeWorker) -> StoppedWorkers:
    """Stop the background process of code memory.

    Running jobs are cancelled, and the index is kept. The next query or hook starts the process again.
    """
    try:
        return StoppedWorkers(pids=await asyncio.to_thread(stop_workers, ctx.settings.code_folder))
    except OSError as error:
        raise Unavailable(
            f"the code worker cannot be reached ({error.strerror})", "run it outside the sandbox"
        ) from None
