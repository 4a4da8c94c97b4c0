"""The backend whose shared facts are in a database on this machine."""

import asyncio
from collections.abc import Awaitable
from contextlib import AbstractContextManager, nullcontext
from typing import cast

from msgspec import Struct

from cortex.base.request_base import Request
from cortex.base.system.invocation import report_target
from cortex.dispatch.catalog import BY_REQUEST
from cortex.errors import ClockAhead, CortexError, Forbidden
from cortex.memory.projects import projects
from cortex.memory.projects.private_record import PrivateLoss
from cortex.ops import spelling
from cortex.ops.consistency import has_reviewed_projects
from cortex.ops.context import Context
from cortex.ops.operation import Operation


class LocalBackend:
    """The `Backend` for the context of an open database."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self.settings = ctx.settings
        self.caller = ctx.caller
        self.local: Context | None = ctx

    def call[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        return self._ctx.call(request)

    def run_shared[R: Struct](self, operation: Operation, request: Request[R]) -> Awaitable[R]:
        return run_on_database(self._ctx, operation, request)

    def send[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        return self.run_shared(BY_REQUEST[type(request)], request)

    send_unchanged = send

    def has_private(self) -> bool:
        return self._ctx.private.exists()

    def find_loss(self) -> PrivateLoss | None:
        return self._ctx.private.find_loss()

    def open_private(self) -> Awaitable[Context]:
        return self._ctx.private.open(self._ctx)

    def open_copies(self) -> AbstractContextManager[None]:
        return nullcontext()

    async def follow_renames(self, project: str) -> None:
        if not (self._ctx.database.try_read_cached(projects.has_renames) and self.has_private()):
            return
        from cortex.documents import renames  # few memories have a renamed project

        try:
            await renames.follow_local_renames(self._ctx)
        except CortexError as error:
            from cortex.memory.projects.private_damage import find_damage  # a database is rarely damaged

            if await asyncio.to_thread(find_damage, self.settings, error) is None:  # otherwise routing reports it
                raise


async def run_on_database[R: Struct](ctx: Context, operation: Operation, request: Request[R]) -> R:
    """Run a valid request on the database of `ctx`, which may be the shared or the private one."""
    report_target(ctx.settings, operation)
    request = await spelling.respell_labels(ctx, operation, request)
    try:
        return await _run(ctx, operation, request)
    except ClockAhead as refusal:
        if operation.order != "consensus" or ctx.settings.has_hub_file:  # a device's hub confirms its own clock
            raise
        from cortex.trust.ops.votes.quiet_month import confirm_evident_time  # the vote ledger rarely has a gap

        try:
            await confirm_evident_time(ctx)
        except Forbidden:
            raise refusal from None
    # If nobody has confirmed the clock, this raises the same error.
    return await _run(ctx, operation, request)


async def _run[R: Struct](ctx: Context, operation: Operation, request: Request[R]) -> R:
    if sync := ctx.sync.current_loop():
        response = cast("R", await sync.run_operation(ctx, operation, request))
    else:
        response = cast("R", await operation.run(ctx, request))
    if operation.order == "consensus" and await has_reviewed_projects(ctx):
        from cortex.trust.ops.admission import admitting  # most databases have only open projects

        # Not only a vote can verify a proposal, but also vouching, or a new voting policy.
        return cast("R", admitting.report_admissions(response, await admitting.admit_verified(ctx)))
    return response
